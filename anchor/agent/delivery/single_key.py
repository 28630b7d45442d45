"""Reads and watches one key in the place of a prefix, with no access to any other key.

Wherever delivery takes a prefix, also in the records of a rollout, ``KEY`` followed by a NUL byte
selects only that key, whose relative name is empty. No prefix on a command line has that byte.
"""

from __future__ import annotations

import contextlib
import threading
from typing import TYPE_CHECKING

from anchor.client import ClientError

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.client import Client, Entry, Watch

SINGLE_KEY_SUFFIX = b"\0"


def single_key_of(prefix: bytes) -> bytes | None:
    """Return the one key that is selected, or None for an ordinary prefix."""
    return (prefix[:-1] or None) if prefix.endswith(SINGLE_KEY_SUFFIX) else None


def read_key(client: Client, key: bytes, revision: int | None) -> tuple[list[Entry], int]:
    """Return the key's entry, if it exists, and the revision of the read. Raises ClientError."""
    if revision is None:
        revision = client.revision_at("now")
    entry = client.entry(key, revision=revision)
    return [entry] if entry else [], revision


class KeyWatch:
    """Calls back from a thread after each change of a key, and when the watch has ended."""

    def __init__(
        self, client: Client, key: bytes, since: int, on_change: Callable[[], object]
    ) -> None:
        """Raises ClientError."""
        self._watch: Watch = client.watch(key=key, since=since)
        self._has_ended = False
        threading.Thread(target=self._run, args=(on_change,), daemon=True, name="watch").start()

    def covers(self, revision: int) -> bool:
        """Return whether it will report all later changes. A restore can leave it ahead."""
        return not self._has_ended and self._watch.revision <= revision

    def close(self) -> None:
        """Stop watching."""
        self._watch.close()

    def _run(self, on_change: Callable[[], object]) -> None:
        with contextlib.suppress(ClientError):  # The next read reports an error that lasts.
            for _ in self._watch:
                on_change()
        self._has_ended = True
        on_change()
