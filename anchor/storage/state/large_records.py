"""An in-memory index of the sizes of large values.

A write that replaces or deletes a value copies that value into the history, so a command of a few
bytes can cost megabytes. The write queue asks this index in order to split its batches by that
cost, because reading the value would be as expensive as the write itself.

The index is only an estimate, and the contents of the state never depend on it. Writes keep it
current. After a restart or a snapshot installation it starts empty, and the scrub fills it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm.encoding.records import KEY_PREFIX
from anchor.storage.state.separation import BODY_PREFIX

if TYPE_CHECKING:
    from collections.abc import Iterable

LARGE_RECORD_BYTES = 16 << 10
MAX_RECORDS = 1 << 16
"""The index takes about 7 MiB at this size, and ignores further records."""


class LargeRecords:
    """The sizes of large records, by the hash of their stored key."""

    def __init__(self) -> None:
        self._sizes: dict[int, int] = {}

    def __len__(self) -> int:
        return len(self._sizes)

    def size_of(self, key: bytes) -> int:
        """Return the size of the record of a client's key, or 0 if it is small or unknown."""
        return self._sizes.get(hash(KEY_PREFIX + key), 0) if self._sizes else 0

    def add(self, stored_key: bytes, record: bytes) -> None:
        """Add the record if it holds a large value. The key may be that of a separated body."""
        stored_key = stored_key.removeprefix(BODY_PREFIX)
        is_large_value = len(record) >= LARGE_RECORD_BYTES and stored_key.startswith(KEY_PREFIX)
        if is_large_value and len(self._sizes) < MAX_RECORDS:
            self._sizes[hash(stored_key)] = len(record)

    def discard(self, stored_keys: Iterable[bytes]) -> None:
        """Remove the records of these keys."""
        if self._sizes:
            for key_hash in self._sizes.keys() & map(hash, stored_keys):
                del self._sizes[key_hash]
