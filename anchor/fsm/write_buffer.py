"""Changes on their way to a store.

The store of a node is not durable by the entry: after a crash it is as of its last flush, and the
log replays the rest. So nothing is lost by writing many entries' changes at once, and what they
share is written once.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm.overlay import overlaid

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from anchor.fsm.store import StateStore

MOST_CHANGES, MOST_BYTES = 2000, 2 << 20
"""More of them would hold everything else up for milliseconds when they are written."""


class Unwritten:
    """A store as it will be: what it has, and the changes that are kept for it here."""

    def __init__(self, store: StateStore) -> None:
        self._store = store
        self._changes: dict[bytes, bytes | None] = {}
        self._size_bytes = 0

    def get(self, key: bytes) -> bytes | None:
        """Give the record at ``key``."""
        changes = self._changes
        return changes[key] if key in changes else self._store.get(key)

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        """Give the records at all these keys."""
        found = self._store.get_many(keys)
        if not self._changes:
            return found
        return [self._changes.get(key, record) for key, record in zip(keys, found, strict=True)]

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Give all keys that start with ``prefix``, from ``start`` on, in order, with records."""
        return overlaid(self._store.iterate, self._changes, prefix, start)

    def changed(self, prefix: bytes) -> dict[bytes, bytes | None]:
        """Give the changes below a prefix that the store has not got yet."""
        return {key: record for key, record in self._changes.items() if key.startswith(prefix)}

    def iterate_stored(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Do what ``iterate`` does, but without these changes."""
        return self._store.iterate(prefix, start)

    def add(self, changes: Mapping[bytes, bytes | None], size_bytes: int) -> bool:
        """Keep them for the next ``write``, if they are not too many: then it is due."""
        self._size_bytes += size_bytes
        if len(self._changes) + len(changes) > MOST_CHANGES or self._size_bytes > MOST_BYTES:
            return False
        self._changes.update(changes)
        return True

    def write(self, changes: Mapping[bytes, bytes | None]) -> None:
        """Write these and all that were kept, as one change; if that fails, nothing has changed."""
        self._store.write({**self._changes, **changes})
        self._changes = {}
        self._size_bytes = 0
