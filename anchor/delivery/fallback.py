"""What ``exec`` starts its command with, if it cannot have the newest keys."""

from __future__ import annotations

import contextlib
import threading
from typing import TYPE_CHECKING

from anchor.client import ClientError, Unreachable
from anchor.client.config.fallback import (
    RESPONSE_SECONDS,
    CacheError,
    CacheFile,
    is_denied,
    search_history,
)
from anchor.client.sync_io import run_sync
from anchor.delivery.files import explained
from anchor.delivery.source import Input, read_input
from anchor.delivery.target import DeliveryError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path

    from anchor.client import Client

__all__ = ["Cache", "is_denied", "last_valid_keys", "require_response"]


def last_valid_keys(
    client: Client, newest: Input, render: Callable[[Input], object]
) -> Input | None:
    """Search the history for the last keys that can be rendered. Raises ClientError."""
    prefixes = list(newest.prefixes)

    async def read(revision: int) -> Input | None:
        keys = read_input(client, prefixes, revision)
        # The other prefixes alone would give wrong values.
        return None if keys.empty_prefixes - newest.empty_prefixes else keys

    async def is_valid(keys: Input) -> bool:
        with contextlib.suppress(DeliveryError):
            render(keys)
            return True
        return False

    operations = client._operations  # noqa: SLF001 - not for applications
    search = search_history(operations, prefixes, newest.revision, read, is_valid)
    return run_sync(search)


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


class Cache:
    """A private file with the last good variables. Any fault of that file is only a warning."""

    def __init__(  # noqa: PLR0913 - the switches that shape the variables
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
        self._file = CacheFile(path, prefixes, "variables")
        self.variables: Mapping[str, bytes] | None = None
        """Those in the file, if the command may have them."""
        try:
            self.variables = render(self._read())
        except FileNotFoundError:
            pass
        except (OSError, CacheError, DeliveryError) as error:
            reason = error.strerror if isinstance(error, OSError) else error
            warn(f"the cache {path} is ignored: {reason}")

    def save(self, variables: Mapping[str, bytes]) -> None:
        """Replace the file atomically, unless it has these variables."""
        if variables == self.variables:
            return
        values = {name.encode(): value for name, value in variables.items()}
        try:
            with explained(self.path):
                self._file.write(values, **self._switches)
            self.variables = variables
        except (CacheError, DeliveryError) as error:
            self._warn(f"the cache is not up to date: {error}")

    def _read(self) -> Input:
        """Return the variables as keys, so that they are validated as keys are."""
        values, fields = self._file.read()
        for name, is_set in self._switches.items():
            if fields.get(name, False) != is_set:
                flag = f"--{name.replace('_', '-')}"
                raise CacheError(f"{flag} was added or removed since it was written")
        return Input(0, {b"": values})
