"""Where a program gets its keys if it cannot have the newest: a survivor, the history or a cache.

``client.config``, ``exec`` and ``sync`` share these.

A start on invalid keys goes back no further than its cache, and without a cache by one change. If
the cache is rejected too, the validation has changed and not the keys, so nothing older is safe.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import stat
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from anchor.client.errors import (
    BadCredentials,
    ClientError,
    NoLeader,
    Refused,
    TokenUnavailable,
    Unreachable,
)
from anchor.client.history.reader import log_reader
from anchor.client.http.responses import is_transient
from anchor.conventions.files import MAX_FILE_BYTES, MAX_WRITTEN_BYTES, read_bytes
from anchor.conventions.text import counted
from anchor.conventions.units import format_short_duration

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

    from anchor.client.core.operations import Operations
    from anchor.client.entries import HistoryChange
    from anchor.client.history.reader import Call


MAX_VERSIONS = 1000  # that a search of the history reads
RESPONSE_SECONDS = 3.0  # for which a program that has a fallback waits for the cluster
SURVIVOR_SECONDS = 7.0  # to find a node, if each of four silent ones takes 1.5 s
FROM_SURVIVOR = "no leader responds, so the keys are those of one node, at revision {}"
_START = re.compile(rb'\{("revision": \d+, )?"(prefixes|probation|keep_case)": ')
_START_BYTES = 64


def is_denied(error: Exception) -> bool:
    """Return whether this host may not read its keys, and so must not use its copy of them."""
    if isinstance(error, Refused):
        return error.status in {401, 403}
    if isinstance(error, Unreachable):
        return error.certificate == "rejected"
    return isinstance(error, BadCredentials) and not isinstance(error, TokenUnavailable)


async def current_revision(operations: Operations[Any]) -> int:
    """Return the revision within ``RESPONSE_SECONDS``. Raises ClientError."""
    return await operations.revision_at("now", timeout=min(RESPONSE_SECONDS, operations.timeout))


async def survivor_revision(operations: Operations[Any]) -> int | None:
    """Return None if the cluster has a quorum, and else the revision of a node that responds.

    A quorum is preferred, because a single node may lag without limit, and cannot show that the
    cluster was restored to a lower revision. Raises ClientError.
    """
    try:
        await current_revision(operations)
    except ClientError as error:
        if is_denied(error) or not is_transient(error):
            raise
    else:
        return None
    seconds = min(SURVIVOR_SECONDS, operations.timeout)
    revision = await operations.revision_at("now", consistency="stale", timeout=seconds)
    if revision <= 1:  # A node with a new disk would report that all keys are gone.
        raise NoLeader("no leader responds, and the node that does has no data")
    return revision


def behind_error(revision: int, delivered: int) -> NoLeader:
    """Return the error for a survivor whose keys would be a step back."""
    return NoLeader(
        f"no leader responds, and the node that does is at revision {revision}, "
        f"while this host has had revision {delivered}"
    )


async def last_change(call: Call, prefixes: Iterable[bytes], revision: int) -> HistoryChange | None:
    """Return the prefixes' last retained change up to a revision. Raises ClientError."""
    logs = [log_reader(call, {"prefix": p}, None, revision, 1, values=False) for p in prefixes]
    changes = [change for log in logs if (change := await log.next())]
    return max(changes, key=lambda change: change.revision, default=None)


async def search_history[T](
    operations: Operations[Any],
    prefixes: Sequence[bytes],
    revision: int,
    cached_revision: float | None,
    read_valid: Callable[[int], Awaitable[T | None]],
) -> tuple[T, str] | None:
    """Return the fallback for the invalid keys at a revision, and its description.

    ``cached_revision`` is None without a cache, and infinite if the cache is rejected.
    ``read_valid`` returns the keys at a revision, unless they are invalid. Raises ClientError.
    """
    call = operations.page_reads(None, None)
    max_skipped = 1 if cached_revision is None else MAX_VERSIONS
    with contextlib.suppress(Refused):  # compacted
        for skipped in range(1, max_skipped + 1):
            last = await last_change(call, prefixes, revision)
            if last is None or last.revision <= (cached_revision or 1):
                break
            revision = last.revision - 1
            if (keys := await read_valid(revision)) is not None:
                age = f" (replaced {_ago(last.time.timestamp())})" if last.time else ""
                missing = counted(skipped, "later change")
                return keys, f"the last valid keys, of revision {revision}{age}, without {missing}"
    return None


def _ago(unix_seconds: float) -> str:
    return f"{format_short_duration(time.time() - unix_seconds)} ago"


class CacheError(Exception):
    """The file cannot serve as a cache."""


@dataclass(frozen=True)
class CacheFile:
    """A private JSON file with named values. Its methods raise OSError and CacheError."""

    path: Path
    prefixes: Sequence[bytes]
    section: str
    """The field with the values, which tells the variables of ``exec`` from keys."""

    def read(self) -> tuple[dict[bytes, bytes], dict[str, Any]]:
        """Return the values, and all fields."""
        status = self.path.stat()
        if not (stat.S_ISREG(status.st_mode) and _is_private(status)):
            raise CacheError("it must be a regular file that only this user can write")
        try:
            fields = json.loads(read_bytes(self.path, self._limit_bytes()))
            if fields["prefixes"] != self._prefix_names():
                raise CacheError("it is for other prefixes; give each program its own file")
            values = {_bytes(name): _bytes(text) for name, text in fields[self.section].items()}
        except ValueError, LookupError, TypeError, AttributeError:
            raise CacheError("it is damaged") from None
        return values, fields

    def describe(self, revision: int) -> str:
        """Describe the content as a fallback. The revision is 0 if it is unknown."""
        origin = f"revision {revision}" if revision else "an unknown revision"
        with contextlib.suppress(OSError):
            origin += f" (written {_ago(self.path.stat().st_mtime)})"
        return f"the {self.section} of the cache, of {origin}, without any later change"

    def write(self, values: Mapping[bytes, bytes], revision: int, **fields: object) -> None:
        """Replace the file atomically. It inherits neither a mode nor an owner."""
        import tempfile  # noqa: PLC0415 - slow to import, and most programs have no cache

        from anchor.system import fsync  # noqa: PLC0415 - the same

        if self.path.exists() and not self.path.is_file():
            raise CacheError(f"{self.path} is not a regular file")
        with contextlib.suppress(FileNotFoundError):
            if self._is_other_file():
                raise CacheError(f"{self.path} is not a cache; remove it, or name another file")
        fields = {"revision": revision, **fields, "prefixes": self._prefix_names()}
        fields[self.section] = {_text(name): _text(value) for name, value in values.items()}
        descriptor, temporary = tempfile.mkstemp(prefix=".anchor-", dir=self.path.parent)
        try:
            with os.fdopen(descriptor, "w") as file:
                print(json.dumps(fields), file=file, flush=True)
                fsync.sync(descriptor)
            Path(temporary).replace(self.path)
        finally:
            Path(temporary).unlink(missing_ok=True)
        fsync.sync_directory(self.path.parent)

    def _limit_bytes(self) -> int:
        """Only a file that starts like a cache may be large, so a wrong one is never loaded."""
        with self.path.open("rb") as file:
            return MAX_WRITTEN_BYTES if _START.match(file.read(_START_BYTES)) else MAX_FILE_BYTES

    def _is_other_file(self) -> bool:
        """Return whether the file has content, and no release has written that as a cache.

        ``{}`` is a placeholder, and a crash can leave zeros.
        """
        with self.path.open("rb") as file:
            start = file.read(_START_BYTES)
            if _START.match(start):
                return False
            content = start + file.read(MAX_FILE_BYTES)
        return len(content) > MAX_FILE_BYTES or bool(content.strip(b"{} \t\r\n\0"))

    def _prefix_names(self) -> list[str]:
        # ``os.fsdecode`` does the same, except that it rejects arbitrary bytes on Windows.
        encoding = sys.getfilesystemencoding()
        return [prefix.decode(encoding, "surrogateescape") for prefix in self.prefixes]


def _is_private(status: os.stat_result) -> bool:
    if not hasattr(os, "geteuid"):
        return True  # On Windows, the directory's access control list must protect the file.
    return status.st_uid == os.geteuid() and not status.st_mode & 0o022


def revision_in(fields: Mapping[str, object]) -> int:
    """Return the revision among the fields of a cache. Raises CacheError."""
    revision = fields.get("revision")
    if not isinstance(revision, int) or revision < 1:
        raise CacheError("it is damaged")
    return revision


def _text(data: bytes) -> str:
    return data.decode(errors="surrogateescape")


def _bytes(text: str) -> bytes:
    return text.encode(errors="surrogateescape")
