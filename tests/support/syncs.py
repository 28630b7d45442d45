"""Tells what a power cut may lose, from the calls of ``os.fsync``.

A real power cut rarely shows a missing sync, because any later one commits the whole journal of
ext4. RocksDB's own syncs are not seen here.
"""

from __future__ import annotations

import os
import stat
from typing import TYPE_CHECKING

from anchor.system import fsync

if TYPE_CHECKING:
    from pathlib import Path

    import pytest


class SyncRecorder:
    """Records the size of each file and the entries of each directory at its last sync."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self._sizes: dict[int, int] = {}  # by inode, which survives a rename or a link
        self._entries: dict[int, dict[str, int]] = {}
        patch.setattr(fsync, "_FULL_SYNC", None)
        patch.setattr(os, "fsync", self._record)

    def _record(self, file: int) -> None:
        status = os.fstat(file)
        if stat.S_ISDIR(status.st_mode):
            self._entries[status.st_ino] = {
                name: os.stat(name, dir_fd=file).st_ino for name in os.listdir(file)
            }
        else:
            self._sizes[status.st_ino] = status.st_size

    def has_durable_name(self, path: Path) -> bool:
        """Return whether the parent was synced while it had this file or directory."""
        entries = self._entries.get(path.parent.stat().st_ino, {})
        return entries.get(path.name) == path.stat().st_ino

    def unsynced(self, top: Path) -> list[str]:
        """Return the names and contents that are not durable, of ``top`` and all below it."""
        paths = [top, *top.rglob("*")]
        names = [f"the name of {path}" for path in paths if not self.has_durable_name(path)]
        return names + [
            f"the content of {path}"
            for path in paths
            if path.is_file() and self._sizes.get(path.stat().st_ino) != path.stat().st_size
        ]
