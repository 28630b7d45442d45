"""Stages the files of an incoming snapshot until it is complete and can be published."""

from __future__ import annotations

import hashlib
import os
import shutil
from typing import TYPE_CHECKING

from anchor.storage.errors import CorruptionError, translate_os
from anchor.storage.snapshots.store import STATE
from anchor.system.failpoints import point
from anchor.system.fsync import sync

if TYPE_CHECKING:
    from hashlib import _Hash

    from anchor.storage.snapshots.manifest import SnapshotFile, SnapshotManifest
    from anchor.storage.snapshots.store import Snapshot, SnapshotStore


class SnapshotStaging:
    """Receives the files of ``manifest`` sequentially.

    ``file`` and ``offset`` give the position of the next byte, where an interrupted transfer
    resumes. All calls block; make them one at a time in a native thread. Staged data does not
    survive a restart.
    """

    def __init__(self, store: SnapshotStore, manifest: SnapshotManifest) -> None:
        """Start staging, discarding any earlier staged files. Raises StorageError."""
        self.manifest = manifest
        self.file = 0
        self.offset = 0
        self._store = store
        self._path = store.receiving_path()
        self._handle: int | None = None
        self._digest: _Hash = hashlib.sha256()
        shutil.rmtree(self._path, ignore_errors=True)
        try:
            (self._path / STATE).mkdir(mode=0o700, parents=True)
            self._create_empty_files()
        except OSError as error:
            raise translate_os(error, self._path) from None

    @property
    def missing_bytes(self) -> int:
        """The number of bytes still to be received."""
        return sum(file.size_bytes for file in self.manifest.files[self.file :]) - self.offset

    def write(self, content: bytes) -> None:
        """Append bytes to the current file. They must not extend past its end.

        Raises CorruptionError if the completed file does not match the manifest; the whole file
        must then be sent again. After any other StorageError this object is unusable.
        """
        point("receive.before")
        try:
            if self._handle is None:
                flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
                self._handle = os.open(self._file_path(self._current_file), flags, 0o600)
            view = memoryview(content)
            while view:
                view = view[os.write(self._handle, view) :]
            self._digest.update(content)
            self.offset += len(content)
            point("receive.after")
            if self.offset >= self._current_file.size_bytes:
                self._finish_file()
                self._create_empty_files()
        except OSError as error:
            raise translate_os(error, self._path) from None

    def finish(self) -> Snapshot:
        """Durably publish the snapshot. All files must be complete."""
        try:
            snapshot = self._store.publish(self._path, self.manifest)
        except OSError as error:
            raise translate_os(error, self._path) from None
        shutil.rmtree(self._path, ignore_errors=True)  # left over if the snapshot already existed
        return snapshot

    def discard(self) -> None:
        """Delete the staged files."""
        self._close()
        shutil.rmtree(self._path, ignore_errors=True)

    @property
    def is_complete(self) -> bool:
        """Whether all files have been received."""
        return self.file >= len(self.manifest.files)

    @property
    def _current_file(self) -> SnapshotFile:
        return self.manifest.files[self.file]

    def _file_path(self, file: SnapshotFile) -> str:
        return str(self._path / STATE / file.name)

    def _create_empty_files(self) -> None:
        """Create the empty files that come next, because no data is sent for them."""
        while not self.is_complete and not self._current_file.size_bytes:
            flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
            self._handle = os.open(self._file_path(self._current_file), flags, 0o600)
            self._finish_file()

    def _finish_file(self) -> None:
        file, actual = self._current_file, self._digest.hexdigest()
        if self._handle is not None and actual == file.sha256:
            sync(self._handle)
        self._close()
        self.offset = 0
        if actual != file.sha256:
            raise CorruptionError(self._file_path(file), "was corrupted in transit")
        self.file += 1

    def _close(self) -> None:
        if self._handle is not None:
            os.close(self._handle)
        self._handle = None
        self._digest = hashlib.sha256()
