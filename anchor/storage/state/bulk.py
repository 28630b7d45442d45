"""A new state that a restore fills, in bounded memory."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.storage import rocks
from anchor.storage.state import separation
from anchor.storage.state.database import RocksState

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

MAX_UNFLUSHED_BYTES = 32 << 20


class BulkState(RocksState):
    """Waits for the disk while it is written, so ``write`` blocks.

    RocksDB's write stalls are off, because a node applies its own back pressure. Memtables would
    otherwise pile up whenever the input is faster than the disk.
    """

    def __init__(self, path: Path, protocol_version: int = 0) -> None:
        super().__init__(path, create=True)
        # The configuration is written after the keys.
        self._may_separate = protocol_version >= separation.FIRST_PROTOCOL

    def write(self, changes: Mapping[bytes, bytes | None]) -> None:
        super().write(changes)
        if rocks.measure(self._rocks, "cur-size-all-mem-tables") > MAX_UNFLUSHED_BYTES:
            rocks.flush(self._rocks, self.path)  # ``self.flush`` would also enlarge the cache
