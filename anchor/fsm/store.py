"""The storage protocol that the state machine needs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping


class StateStore(Protocol):
    """An ordered map of bytes with atomic batch writes."""

    def get(self, key: bytes) -> bytes | None:
        """Return the record at ``key``, or None."""
        ...

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        """Return the records at ``keys``, in the same order."""
        ...

    def write(self, changes: Mapping[bytes, bytes | None]) -> None:
        """Apply all changes atomically. None deletes a key, whether or not it exists."""
        ...

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys with ``prefix`` from ``start`` on, in order, with their records."""
        ...
