"""Shares table files between directories by hard links, or by copies where links fail.

Tables are immutable, so either works. Links cost no time or space. Copies cost both, so the space
for all of them is checked before the first is made.
"""

from __future__ import annotations

import errno
import os
import shutil
from typing import TYPE_CHECKING

from anchor.settings import DISK_FULL_ERRORS
from anchor.storage.errors import DiskFullError
from anchor.system.file_status import exists
from anchor.system.fsync import sync_file

if TYPE_CHECKING:
    from collections import deque
    from collections.abc import Callable, Iterable
    from pathlib import Path


class TableLinker:
    """Links or copies tables into another directory. Blocks, GIL released; a link takes µs."""

    def __init__(self, spare_bytes: Callable[[], int], warnings: deque[str]) -> None:
        """``spare_bytes`` returns the space for copies. The first copy adds to ``warnings``."""
        self._spare_bytes = spare_bytes
        self._warnings = warnings
        self.is_copying = False

    def share(self, tables: Iterable[Path], directory: Path) -> None:
        """Link or copy the tables that ``directory`` does not have yet. Copies are synced.

        Raises FileNotFoundError for a deleted table, DiskFullError, or another OSError.
        """
        missing = [table for table in tables if not exists(directory / table.name)]
        if not self.is_copying:
            missing = self._link(missing, directory)
        if missing:
            self._copy(missing, directory)

    def _link(self, tables: list[Path], directory: Path) -> list[Path]:
        """Link the tables; return the remaining ones if hard links are not supported."""
        for number, table in enumerate(tables):
            try:
                os.link(table, directory / table.name)
            except OSError as error:
                if error.errno in {errno.ENOENT, *DISK_FULL_ERRORS}:
                    raise
                # File systems use different codes for this. A real I/O error also fails the copy.
                self._warn(f"{table.parent}: its file system has no hard links ({error.strerror})")
                return tables[number:]
        return []

    def _warn(self, reason: str) -> None:
        if not self.is_copying:
            self._warnings.append(
                f"{reason}: each snapshot is a copy, which is slow and as large as the data"
            )
        self.is_copying = True

    def _copy(self, tables: list[Path], directory: Path) -> None:
        needed, spare = sum(table.stat().st_size for table in tables), self._spare_bytes()
        if needed > spare:
            raise DiskFullError(
                f"{directory}: copying all tables needs {needed >> 20} MiB, but only "
                f"{max(0, spare) >> 20} MiB are available"
            )
        for table in tables:
            shutil.copyfile(table, directory / table.name)
            sync_file(directory / table.name)
