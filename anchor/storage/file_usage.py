"""Measures the disk space that the parts of a data directory take."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from anchor.storage.directory import RAFT_DATABASE, SNAPSHOTS, STATE

_BLOCK_BYTES = 512  # the unit of st_blocks


class FileUsage(NamedTuple):
    """Allocated bytes. A table that a snapshot shares with the state counts for the state only."""

    state_bytes: int
    log_bytes: int
    snapshot_bytes: int
    other_bytes: int  # mostly the ballast


def measure_files(directory: Path) -> FileUsage:
    """Measure a directory whose files may come and go meanwhile.

    Blocking: a few µs per file. Raises OSError.
    """
    seen: set[int] = set()

    def unseen_bytes(root: Path) -> int:
        size_bytes = 0
        for parent, _, names in os.walk(root, onerror=_raise_unless_foreign):
            for name in names:
                with suppress(OSError):
                    status = Path(parent, name).lstat()
                    if status.st_ino not in seen:
                        seen.add(status.st_ino)
                        size_bytes += status.st_blocks * _BLOCK_BYTES
        return size_bytes

    return FileUsage(
        *(unseen_bytes(directory / part) for part in (STATE, RAFT_DATABASE, SNAPSHOTS, ""))
    )


def _raise_unless_foreign(error: OSError) -> None:
    """Ignore a directory that is gone, or that is not the node's, such as ``lost+found``."""
    if not isinstance(error, FileNotFoundError | PermissionError):
        raise error
