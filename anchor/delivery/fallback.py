"""What ``exec`` starts its command with, if it cannot have the newest keys."""

from __future__ import annotations

import contextlib
import json
import os
import stat
import tempfile
import threading
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.client import BadCredentials, ClientError, Refused, Unreachable
from anchor.delivery.files import OWN_PREFIX, explained
from anchor.delivery.source import Input, last_changes, read_input
from anchor.delivery.target import DeliveryError
from anchor.system import fsync

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from anchor.client import Client

MAX_VERSIONS = 1000  # that a search of the history reads
RESPONSE_SECONDS = 3.0  # for which a host with a cache waits for the cluster


def last_valid_keys(
    client: Client, newest: Input, render: Callable[[Input], object]
) -> Input | None:
    """Search the history for the last keys that can be rendered. Raises ClientError."""
    keys, prefixes = newest, list(newest.prefixes)
    with contextlib.suppress(Refused):  # compacted
        for _ in range(MAX_VERSIONS):
            if not (changes := last_changes(client, prefixes, keys.revision)):
                break
            revision = max(each.revision for each in changes) - 1
            keys = read_input(client, prefixes, revision)
            if not revision or keys.empty_prefixes - newest.empty_prefixes:
                break  # The other prefixes alone would give wrong values.
            with contextlib.suppress(DeliveryError):
                render(keys)
                return keys
    return None


def require_response(client: Client, prefix: bytes) -> None:
    """Raise Unreachable if a read takes long, whatever the client's own time limits are."""

    def read() -> None:
        with contextlib.suppress(ClientError):  # The caller's own read reports it.
            client.keys(prefix, limit=1)

    thread = threading.Thread(target=read, daemon=True, name="probe")
    thread.start()
    thread.join(RESPONSE_SECONDS)
    if thread.is_alive():
        raise Unreachable(f"the cluster has not responded within {RESPONSE_SECONDS:g} s")


def is_denied(error: Exception) -> bool:
    """Return whether this host may not read its keys, and so must not use its copy of them."""
    if isinstance(error, Refused):
        return error.status in {401, 403}
    if isinstance(error, Unreachable):
        return error.certificate == "rejected"
    return isinstance(error, BadCredentials)


class Cache:
    """A private file with the last good variables. Any fault of that file is only a warning."""

    def __init__(
        self,
        path: Path,
        prefixes: Sequence[bytes],
        render: Callable[[Input], dict[str, bytes]],
        warn: Callable[[str], object],
        *,
        keep_case: bool = False,
        typed: bool = False,
    ) -> None:
        self.path, self._warn = path, warn
        self._switches = {"keep_case": keep_case, "typed": typed}
        self._prefixes = [*map(os.fsdecode, prefixes)]
        self.variables: Mapping[str, bytes] | None = None
        """Those in the file, if the command may have them."""
        try:
            self.variables = render(self._read())
        except FileNotFoundError:
            pass
        except (OSError, DeliveryError) as error:
            reason = error.strerror if isinstance(error, OSError) else error
            warn(f"the cache {path} is ignored: {reason}")

    def save(self, variables: Mapping[str, bytes]) -> None:
        """Replace the file atomically, unless it has these variables."""
        if variables == self.variables:
            return
        texts = {name: value.decode(errors="surrogateescape") for name, value in variables.items()}
        fields = {"prefixes": self._prefixes, **self._switches, "variables": texts}
        try:
            with explained(self.path):
                self._write(json.dumps(fields))
            self.variables = variables
        except DeliveryError as error:
            self._warn(f"the cache is not up to date: {error}")

    def _read(self) -> Input:
        """Return the variables as keys, so that they are validated as keys are."""
        status = self.path.stat()
        is_private = status.st_uid == os.geteuid() and not status.st_mode & 0o022
        if not (stat.S_ISREG(status.st_mode) and is_private):
            raise DeliveryError("it must be a regular file that only this user can write")
        try:
            fields = json.loads(self.path.read_bytes())
            if fields["prefixes"] != self._prefixes:
                raise DeliveryError("it is for other prefixes; give each exec its own file")
            for name, is_set in self._switches.items():
                if fields.get(name, False) != is_set:
                    flag = f"--{name.replace('_', '-')}"
                    raise DeliveryError(f"{flag} was added or removed since it was written")
            texts = fields["variables"].items()
            keys = {name.encode(): text.encode(errors="surrogateescape") for name, text in texts}
        except (ValueError, LookupError, TypeError, AttributeError):
            raise DeliveryError("it is damaged") from None
        return Input(0, {b"": keys})

    def _write(self, text: str) -> None:
        """Unlike a destination, the file inherits neither a mode nor an owner."""
        if self.path.exists() and not self.path.is_file():
            raise DeliveryError(f"{self.path} is not a regular file")
        descriptor, temporary = tempfile.mkstemp(prefix=OWN_PREFIX, dir=self.path.parent)
        try:
            with os.fdopen(descriptor, "w") as file:
                print(text, file=file, flush=True)
                fsync.sync(descriptor)
            Path(temporary).replace(self.path)
        finally:
            Path(temporary).unlink(missing_ok=True)
        fsync.sync_directory(self.path.parent)
