"""Tables in two places at once: hard links, or copies where the file system has no links.

Tables never change, so either will do. Links take no time and no room. Copies take as much of both
as the tables themselves: that there is room for all of them is seen to before the first is made.
"""

from __future__ import annotations

import errno
import os
import shutil
from typing import TYPE_CHECKING

from anchor.settings import DISK_FULL_ERRORS
from anchor.storage.errors import DiskFullError
from anchor.system.fsync import sync_file

if TYPE_CHECKING:
    from collections import deque
    from collections.abc import Callable, Iterable
    from pathlib import Path


class Sharing:
    """Gives tables a second place. It blocks, GIL released: some µs for a link."""

    def __init__(self, spare_bytes: Callable[[], int], warnings: deque[str]) -> None:
        """``spare_bytes`` is how much copies may take; ``warnings`` get a line with the first."""
        self._spare_bytes = spare_bytes
        self._warnings = warnings
        self.is_copying = False

    def share(self, tables: Iterable[Path], directory: Path) -> None:
        """Put these tables into ``directory`` too, but for those that it has. Copies are durable.

        Raises FileNotFoundError for a table that is gone, DiskFullError, or another OSError.
        """
        missing = [table for table in tables if not (directory / table.name).exists()]
        if not self.is_copying:
            missing = self._link(missing, directory)
        if missing:
            self._copy(missing, directory)

    def _link(self, tables: list[Path], directory: Path) -> list[Path]:
        """Link them; give those that are left if that cannot be done here."""
        for number, table in enumerate(tables):
            try:
                os.link(table, directory / table.name)
            except OSError as error:
                if error.errno in {errno.ENOENT, *DISK_FULL_ERRORS}:
                    raise
                # Each file system has another word for it. A disk that fails fails the copy, too.
                self._warn(f"{table.parent}: its file system has no hard links ({error.strerror})")
                return tables[number:]
        return []

    def _warn(self, why: str) -> None:
        if not self.is_copying:
            self._warnings.append(
                f"{why}: each snapshot is a copy, which takes its time and as much room as the data"
            )
        self.is_copying = True

    def _copy(self, tables: list[Path], directory: Path) -> None:
        needed, spare = sum(table.stat().st_size for table in tables), self._spare_bytes()
        if needed > spare:
            raise DiskFullError(
                f"{directory}: copies of all tables take {needed >> 20} MiB, and there is room for "
                f"{max(0, spare) >> 20} MiB"
            )
        for table in tables:
            shutil.copyfile(table, directory / table.name)
            sync_file(directory / table.name)
