"""Copies a live database using hard links, in milliseconds regardless of its size.

Without hard links the tables are copied (:mod:`anchor.storage.hard_links`), and compactions may
replace some before the copy is done. A retry keeps what was copied and adds only the new tables.

RocksDB's own checkpoint syncs several times while the binding holds the GIL, which would freeze
the whole node on a busy disk.

This method is equally safe. A manifest is append-only, and lists a table only once that is
durable. The current manifest and its tables are therefore the database as of its last flush or
compaction.
"""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

from anchor.storage.errors import CorruptionError, StorageError, translate_os
from anchor.storage.rocksdb_files import BLOB_SUFFIX
from anchor.storage.rocksdb_files.manifest import current_manifest, read_manifest

if TYPE_CHECKING:
    from pathlib import Path

    from anchor.storage.hard_links import TableLinker


def make_checkpoint(database: Path, copy: Path, linker: TableLinker) -> None:
    """Create ``copy`` with all flushed data of the database. Blocking, GIL released.

    Writes may continue meanwhile. The copy is not synced. Raises StorageError.
    """
    files_before: set[Path] = set()
    try:
        copy.mkdir(mode=0o700)
        while True:
            try:
                _copy(database, copy, linker)
            except CorruptionError:
                # Compactions delete tables and manifests concurrently, so retry. A file is really
                # missing only if the directory is unchanged between two attempts.
                files = set(database.iterdir())
                if files == files_before:
                    raise
                files_before = files
            else:
                return
    except OSError as error:
        raise translate_os(error, copy) from None


def _copy(database: Path, copy: Path, linker: TableLinker) -> None:
    """Copy the manifest and link its data files. Raises CorruptionError if a file is missing."""
    manifest = current_manifest(database)
    try:
        shutil.copyfile(manifest, copy / manifest.name)
        parsed = read_manifest(copy / manifest.name)
        if parsed is None:
            raise StorageError(f"{manifest}: has an unknown field")
        names = {f"{number:06d}.sst" for number in parsed.tables}
        names |= {f"{number:06d}{BLOB_SUFFIX}" for number in parsed.blob_files}
        for file in copy.iterdir():  # left by an earlier attempt
            if file.name not in {manifest.name, *names}:
                file.unlink()
        linker.share((database / name for name in sorted(names)), copy)
    except FileNotFoundError as error:
        raise CorruptionError(error.filename, "is missing") from None
    (copy / "CURRENT").write_text(f"{manifest.name}\n", "ascii")
