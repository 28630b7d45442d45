"""A copy of a database that is in use, made of hard links: milliseconds, whatever its size.

Where there are no links the tables are copied (:mod:`anchor.storage.hard_links`), which takes longer
than compactions leave them in place. So whatever has been copied stays, and only what is new has to
be copied after that.

RocksDB makes one too, but waits for the disk several times, and the binding keeps the GIL all the
while: on a busy disk the whole node would be silent for as long as that takes.

This is as safe. A manifest only grows, and names a table only once that is durable. So the manifest
as it is now, and the tables it names, are the database as of its last flush or compaction.
"""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

from anchor.storage.errors import CorruptionError, StorageError, translate_os
from anchor.storage.rocksdb_files.manifest import current_manifest, read_manifest

if TYPE_CHECKING:
    from pathlib import Path

    from anchor.storage.hard_links import Sharing


def make_checkpoint(database: Path, copy: Path, sharing: Sharing) -> None:
    """Make ``copy``, which must not exist, hold all that was flushed. Blocking, GIL released.

    What writes to the database may go on. Nothing is durable yet. Raises StorageError.
    """
    files_before: set[Path] = set()
    try:
        copy.mkdir(mode=0o700)
        while True:
            try:
                _copy(database, copy, sharing)
            except CorruptionError:
                # Tables go when a compaction has replaced them, and a manifest when there is a new
                # one. So what is missing twice, while nothing else has changed, is missing.
                files = set(database.iterdir())
                if files == files_before:
                    raise
                files_before = files
            else:
                return
    except OSError as error:
        raise translate_os(error, copy) from None


def _copy(database: Path, copy: Path, sharing: Sharing) -> None:
    """Copy the manifest, and share the tables that it names; raises CorruptionError."""
    manifest = current_manifest(database)
    try:
        shutil.copyfile(manifest, copy / manifest.name)
        known = read_manifest(copy / manifest.name)
        if known is None:
            raise StorageError(f"{manifest}: has a field that is unknown here")
        names = {f"{number:06d}.sst" for number in known.tables}
        for file in copy.iterdir():  # of an earlier try
            if file.name not in {manifest.name, *names}:
                file.unlink()
        sharing.share((database / name for name in sorted(names)), copy)
    except FileNotFoundError as error:
        raise CorruptionError(error.filename, "is missing") from None
    (copy / "CURRENT").write_text(f"{manifest.name}\n", "ascii")
