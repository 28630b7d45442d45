"""Recognizes the coordination keys, which ``undo``, ``revert`` and ``import`` skip.

These keys record what has happened, and are not configuration. An earlier record of a schedule
lets a scheduled time run again. A lock's key that is written without its session never expires, and
one that is deleted gives the lock to a second holder. An earlier attempt of a rollout counts as a
failure, and a deleted failure lets a bad change spread. An earlier state key of an instance
brings back an address that was stopped, or a maintenance that has ended.
"""

from __future__ import annotations

import re
from contextlib import contextmanager, suppress
from functools import cached_property
from typing import TYPE_CHECKING
from urllib.parse import urlencode

from anchor.cli.options.options import switch
from anchor.client import Refused
from anchor.client.core.lock_queue import limit_key
from anchor.client.entries import next_key_in
from anchor.client.http.responses import PARSE_ERRORS, bytes_of, is_transient
from anchor.conventions import instance_states
from anchor.conventions.jobs import KEY_SUFFIX, Record
from anchor.conventions.json_fields import parse_request
from anchor.conventions.rollouts import parse_record
from anchor.conventions.text import counted
from anchor.reports.lines import show_key

if TYPE_CHECKING:
    from collections.abc import Container, Iterator

    from anchor.client import Client, Entry

COORDINATION_SWITCH = switch(
    "include-coordination",
    "also write anchor's own records of services, jobs and rollouts, and for import also locks",
)

_MAX_NAMED_KEYS = 5
_LOCK_SUFFIX = rb"/[0-9a-f]{1,16}(?:\.limit=[0-9]+)?"
_LOCK_KEY, _QUOTED_LOCK_KEY = re.compile(_LOCK_SUFFIX + rb"\Z"), re.compile(_LOCK_SUFFIX + b'"')
_RECORD_MARKS = (KEY_SUFFIX, instance_states.PREFIX, b"/hosts/", b"/attempts/", b"/proven/")
# Only these are worth a request each. A host of a rollout restores its status itself.
_PERMANENT_ROLLOUT_KEY = re.compile(rb"/(?:attempts|proven)/[0-9a-f]{16,}\Z")


def is_record(key: bytes, *states: Entry | bytes | None) -> bool:
    """Return whether a key is the record of an instance, a schedule or a rollout in any state."""
    if instance_states.instance_key(key):
        return True
    for state in states:
        if state is None:
            continue
        value = state if isinstance(state, bytes) else state.value
        if parse_record(key, value):
            return True
        if key.endswith(KEY_SUFFIX):
            with suppress(*PARSE_ERRORS):
                Record.decode(value)
                return True
    return False


@contextmanager
def unless_denied() -> Iterator[None]:
    """Ignore a node's final error. An outage must not make a protected key look ordinary."""
    try:
        yield
    except Refused as error:
        if is_transient(error):
            raise


class SkippedKeys:
    """Counts the keys that were skipped, and names the first few."""

    def __init__(self) -> None:
        self.count = 0
        self._first: list[bytes] = []

    def add(self, key: bytes) -> None:
        self.count += 1
        if self.count <= _MAX_NAMED_KEYS:
            self._first.append(key)

    @property
    def names(self) -> str:
        """The first keys, and the number of the others."""
        more = f" and {self.count - _MAX_NAMED_KEYS} more" if self.count > _MAX_NAMED_KEYS else ""
        return ", ".join(map(show_key, self._first)) + more

    def describe(self) -> str:
        """Return a sentence without its full stop."""
        return (
            f"skipped {counted(self.count, 'key')} of instances, schedules, locks or rollouts "
            f"({self.names}); --include-coordination changes them too"
        )


class ImportGuard:
    """Finds the lines of an import that would change a schedule, a lock or a rollout."""

    def __init__(self, client: Client, source_locks: Container[bytes]) -> None:
        """``source_locks`` has the lock keys of the file, as far as it has been read."""
        self.skipped = SkippedKeys()
        self._client = client
        self._source_locks = source_locks

    def protects(self, key: bytes, value: bytes | None) -> bool:
        """Return whether a put, or a deletion if ``value`` is None, must be skipped."""
        if key in self._source_locks or is_record(key, value):
            return True
        if _LOCK_KEY.search(key) and key in self._held_keys:
            return True
        if key.endswith(KEY_SUFFIX) or _PERMANENT_ROLLOUT_KEY.search(key):
            with unless_denied():  # The user may be allowed only to write.
                return is_record(key, self._client.get(key))
        return False

    def filter(self, block: bytes) -> bytes:
        """Blank those lines in a block of valid JSON lines, which keeps the line numbers."""
        marks = (*_RECORD_MARKS, b"base64", b"\\u00", b"\\/")
        may_have_records = any(each in block for each in marks)
        if not (may_have_records or (_QUOTED_LOCK_KEY.search(block) and self._held_keys)):
            return block
        return b"\n".join(b"" if self._skips(line) else line for line in block.split(b"\n"))

    def _skips(self, line: bytes) -> bool:
        if not (fields := parse_request(line)):
            return False
        name = fields.get("key", fields.get("delete"))
        key = bytes_of(name, fields.get("key_encoding", "utf-8"))
        has_record = "value" in fields and any(each in key for each in _RECORD_MARKS)
        value = bytes_of(fields["value"], fields.get("encoding", "utf-8")) if has_record else None
        if not self.protects(key, value):
            return False
        self.skipped.add(key)
        return True

    @cached_property
    def _held_keys(self) -> set[bytes]:
        """The keys of the cluster's holders and waiters, as far as the user may read them."""
        keys: set[bytes] = set()
        after: bytes | None = b""
        with unless_denied():
            while after is not None:
                query = urlencode({"after": after, "readable": "true"})
                page = self._client.administer("GET", f"/locks?{query}")
                for lock in page["locks"]:
                    for entry in (*lock["holders"], *lock["waiting"]):
                        key = bytes_of(entry["key"], entry["key_encoding"])
                        keys |= {key, limit_key(key, entry.get("limit", 1))}
                after = next_key_in(page)
        return keys
