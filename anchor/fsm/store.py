"""The storage protocol that the state machine needs."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Final, Protocol

type Items = Iterator[tuple[bytes, bytes]]  # keys in order, with their records
ITEM_KEY: Final = 0
ITEM_RECORD: Final = 1
type Iterate = Callable[[bytes, bytes], Items]  # the signature of ``StateStore.iterate``
type Changes = Mapping[bytes, bytes | None]  # None deletes a key


class ChangesWithGaps(dict[bytes, bytes | None]):
    """Changes, with key ranges (start, exclusive end) in which they delete every key.

    A store may ignore the ranges, or use them to let later scans skip the deleted records at once.
    """

    def __init__(self) -> None:
        super().__init__()
        self.gaps: list[tuple[bytes, bytes]] = []


class StateStore(Protocol):
    """An ordered map of bytes with atomic batch writes."""

    def get(self, key: bytes) -> bytes | None:
        """Return the record at ``key``, or None."""

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        """Return the records at ``keys``, in the same order."""

    def peek(self, key: bytes) -> bytes | None:
        """Like ``get``, but return a Stub for a record that has a body (:mod:`.bodies`)."""

    def peek_many(self, keys: list[bytes]) -> list[bytes | None]:
        """Return the ``peek`` of each key."""

    def write(self, changes: Mapping[bytes, bytes | None]) -> None:
        """Apply all changes atomically. None deletes a key, whether or not it exists."""

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys with ``prefix`` from ``start`` on, in order, with their records."""

    def scan(self, start: bytes, *, keys_only: bool = False) -> Items:
        """Like ``iterate`` without a prefix, for reading many records once between two writes.

        With ``keys_only``, the record of a key may end anywhere after its header.
        """
