"""Checks that no writes are missing from the write-ahead logs, which RocksDB does not.

Each record starts with the sequence number of its first change and its number of changes. The
sequence must have no gap across all logs, and the first log must continue from the manifest's last
sequence number.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING

from anchor.storage.errors import CorruptionError
from anchor.storage.rocksdb_files.manifest import current_manifest, live_logs, read_manifest
from anchor.storage.rocksdb_files.record_file import records
from anchor.system.plurals import counted

if TYPE_CHECKING:
    from pathlib import Path

BATCH_HEADER = struct.Struct("<QI")


def check_write_ahead_logs(database: Path) -> None:
    """Raise CorruptionError if synced writes are certainly missing from the logs. Blocking."""
    manifest = current_manifest(database)
    parsed = read_manifest(manifest)
    in_tables = None if parsed is None else parsed.last_sequence
    expected: int | None = None
    for path in live_logs(database, parsed):
        for record in records(path):
            if len(record) < BATCH_HEADER.size:
                raise CorruptionError(path, f"has a record of only {counted(len(record), 'byte')}")
            first, count = BATCH_HEADER.unpack_from(record)
            if expected is None and in_tables is not None and first > in_tables + 1:
                raise CorruptionError(
                    path,
                    f"begins with change {first}, but {manifest.name} ends with {in_tables}: "
                    "the changes in between are missing",
                )
            if expected is not None and first != expected:
                raise CorruptionError(
                    path, f"continues with change {first}, where change {expected} should be"
                )
            expected = first + count
