"""Locks a data directory, so that only one process uses it."""

from __future__ import annotations

import fcntl
import os
from typing import TYPE_CHECKING

from anchor.storage.errors import LockedError, NoLocksError
from anchor.storage.network_volume import VolumeHeartbeat, is_on_network

if TYPE_CHECKING:
    from pathlib import Path


class DirectoryLock:
    """An advisory lock on a permanent file. The kernel releases it when the process exits.

    A network volume needs a heartbeat in addition (:mod:`anchor.storage.network_volume`).
    """

    def __init__(self, path: Path) -> None:
        self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            holder = os.read(self._file, 128).decode("ascii", "replace").strip()
            os.close(self._file)
            raise LockedError(
                f"{path.parent}: is in use by process {holder or 'unknown'}; "
                "stop that one, or choose another directory"
            ) from None
        except OSError as error:
            os.close(self._file)
            raise NoLocksError(path.parent, str(error.strerror)) from None
        os.ftruncate(self._file, 0)
        # Include the host name, because a PID from another container is ambiguous.
        os.pwrite(self._file, f"{os.getpid()} on {os.uname().nodename}\n".encode(), 0)
        self.heartbeat: VolumeHeartbeat | None = None
        if is_on_network(path.parent):
            try:
                self.heartbeat = VolumeHeartbeat(path.parent)
            except BaseException:
                os.close(self._file)
                raise

    def release(self) -> None:
        """Release the lock."""
        if self.heartbeat is not None:
            self.heartbeat.release()
        os.close(self._file)
