"""Replaces the files of an installation in a way that can be undone."""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from typing import TYPE_CHECKING

from anchor.system.fsync import atomic_write, sync_ancestors, sync_directory

if TYPE_CHECKING:
    from pathlib import Path


class FileChanges:
    """Keeps each replaced file as a hard link until ``close``, so ``undo`` needs no free space."""

    def __init__(self) -> None:
        self.paths: list[Path] = []

    def write(self, path: Path, content: bytes, mode: int, *, owner: str = "root") -> bool:
        """Write a file atomically unless it already has this content; return whether it changed."""
        _previous(path).unlink(missing_ok=True)  # left by a process that was killed
        with suppress(FileNotFoundError):
            if path.read_bytes() == content:
                if not mode & 0o077:  # a secret that the operator may have written
                    path.chmod(mode)
                return False
            os.link(path, _previous(path), follow_symlinks=False)
        path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        sync_ancestors(path.parent)
        self.paths.append(path)
        with atomic_write(path) as file:
            os.fchmod(file.fileno(), mode)
            shutil.chown(file.fileno(), owner, owner)
            file.write(content)
        return True

    def undo(self) -> None:
        """Put the replaced files back, and delete the new ones."""
        for path in self.paths:
            try:
                _previous(path).replace(path)
            except FileNotFoundError:
                path.unlink(missing_ok=True)
            sync_directory(path.parent)
        self.close()

    def close(self) -> None:
        """Delete the replaced files."""
        while self.paths:
            _previous(self.paths.pop()).unlink(missing_ok=True)


def _previous(path: Path) -> Path:
    return path.with_name(f".{path.name}.previous")
