"""The ``snapshots/`` directory: complete states, each replacing the log up to one entry.

A snapshot is a directory ``<term>-<index>`` with a checkpoint in ``state`` and a manifest. It is
built under a temporary name and renamed once it is durable, so a snapshot with a final name is
complete. Its tables are hard links to the state's, so it initially takes no space.

A snapshot is deleted when two newer ones exist and it is not held, or earlier if it pins much space
(:mod:`anchor.node.diskspace.reclaim`). It is renamed first, so that a partly deleted one is not
mistaken for complete. When disk space is low none is kept, because it would pin all tables that
compactions replace. The log is truncated anyway, and a snapshot is created on demand.

Without hard links the tables are copied. One of the two snapshots is then deleted before the next
is created, which limits the total to four times the size of the state.

Most calls block for milliseconds to minutes; make them one at a time in a native thread. ``hold``
and ``release`` are non-blocking.
"""

from __future__ import annotations

import os
import re
import shutil
from collections import Counter
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.conventions.protocols import FAST_DIGEST_PROTOCOL
from anchor.fsm import read_position
from anchor.raft import Configuration, SnapshotMetadata
from anchor.storage.errors import CorruptionError, ForeignDirectoryError, StorageError, translate_os
from anchor.storage.rocksdb_files import DATA_SUFFIXES
from anchor.storage.snapshot_manifest import (
    MANIFEST_FILE,
    SnapshotFile,
    SnapshotManifest,
    decode_manifest,
    describe_file,
    new_hash,
)
from anchor.storage.state.database import RocksState
from anchor.system.failpoints import point
from anchor.system.file_status import exists, glob
from anchor.system.fsync import sync, sync_directory, sync_file

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from anchor.storage.hard_links import TableLinker

SNAPSHOTS_KEPT = 2

STATE = "state"  # a snapshot's subdirectory with the files of its manifest
_CREATING = "making"
_REMOVING = "removing"
_RECEIVING = "receiving"
_NAME = re.compile(r"[0-9]{20}-[0-9]{20}")


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A snapshot on this disk."""

    path: Path
    manifest: SnapshotManifest

    @property
    def metadata(self) -> SnapshotMetadata:
        """The last entry and the configuration that the snapshot includes."""
        return self.manifest.metadata

    def verify(self) -> None:
        """Check all files against the manifest. Raises CorruptionError."""
        for file in self.manifest.files:
            path = self.file_path(file)
            try:
                actual = describe_file(path, is_xxh3=file.has_xxh3)
            except FileNotFoundError:
                raise CorruptionError(path, "is missing") from None
            if actual != file:
                raise CorruptionError(path, "does not match the snapshot's manifest")

    def file_path(self, file: SnapshotFile) -> Path:
        """Return the path of a file in the manifest."""
        return self.path / STATE / file.name

    def materialize(self, target: Path, linker: TableLinker) -> None:
        """Create a durable, writable database at ``target`` with this snapshot's content.

        Tables and blob files are linked. The files that RocksDB modifies are copied.
        """
        shutil.rmtree(target, ignore_errors=True)
        target.mkdir(mode=0o700)
        paths = [self.file_path(file) for file in self.manifest.files]
        linker.share((path for path in paths if path.suffix in DATA_SUFFIXES), target)
        for path in paths:
            if path.suffix not in DATA_SUFFIXES:
                shutil.copyfile(path, target / path.name)
                sync_file(target / path.name)
        sync_directory(target)
        sync_directory(target.parent)


class SnapshotStore:
    """All snapshots of a node."""

    def __init__(self, path: Path, linker: TableLinker) -> None:
        self.path = path
        self._linker = linker
        self._holds: Counter[Path] = Counter()
        self._described: dict[tuple[str, int, int], SnapshotFile] = {}

    def hold(self, snapshot: Snapshot) -> None:
        """Protect the snapshot from deletion until a matching ``release``."""
        self._holds[snapshot.path] += 1

    def release(self, snapshot: Snapshot) -> None:
        """Undo one ``hold``."""
        self._holds[snapshot.path] -= 1

    @contextmanager
    def holding(self, metadata: SnapshotMetadata) -> Iterator[None]:
        """Hold the snapshot with this metadata within the block, even before it exists."""
        path = self.path / _name(metadata)
        self._holds[path] += 1
        try:
            yield
        finally:
            self._holds[path] -= 1

    def create(self, state: RocksState, cluster_id: str) -> Snapshot:
        """Create a durable snapshot of ``state``, and delete the oldest ones.

        It may include entries that were applied after the call began, so use its own metadata.
        """
        temporary = self.path / _CREATING
        shutil.rmtree(temporary, ignore_errors=True)
        try:
            temporary.mkdir(mode=0o700)
            state.flush()
            self.prune_for_new()
            point("checkpoint.before")
            state.checkpoint(temporary / STATE, self._linker)
            point("checkpoint.after")
            metadata = _read_metadata(temporary / STATE)
            is_xxh3 = metadata.configuration.protocol_version >= FAST_DIGEST_PROTOCOL
            files = self._describe(temporary / STATE, is_xxh3=is_xxh3)
            snapshot = self.publish(temporary, SnapshotManifest(cluster_id, metadata, files))
        except OSError as error:
            raise translate_os(error, temporary) from None
        finally:
            shutil.rmtree(temporary, ignore_errors=True)
        self.remove_old()
        return snapshot

    def publish(self, temporary: Path, manifest: SnapshotManifest) -> Snapshot:
        """Write the manifest into a directory of synced files, and rename it into place."""
        point("manifest.before")
        (temporary / MANIFEST_FILE).write_bytes(manifest.encode())
        point("manifest.after")
        sync_file(temporary / MANIFEST_FILE)
        for directory in (temporary / STATE, temporary):
            sync_directory(directory)
        path = self.path / _name(manifest.metadata)
        if exists(path):  # the state at one entry is unique, so it is the same snapshot
            return self._load(path)
        point("rename.before")
        temporary.rename(path)
        point("rename.after")
        sync_directory(self.path)
        return Snapshot(path, manifest)

    def _describe(self, state: Path, *, is_xxh3: bool) -> tuple[SnapshotFile, ...]:
        """Sync and hash all files, reusing the hashes of tables that earlier snapshots have.

        Reuse also keeps bit rot detectable, as a table keeps the hash from when it was new. Copies
        are hashed every time, so only the scrub finds rot in their originals.
        """
        known = {} if self._linker.is_copying else self._described or self._described_in_manifests()
        files, self._described = [], {}
        for path in sorted(state.iterdir()):
            file_key = _file_key(path)
            described = known.get(file_key)
            if described is None or (described.has_xxh3 and not is_xxh3):
                sync_file(path)
                described = describe_file(path, is_xxh3=is_xxh3)
            if path.suffix in DATA_SUFFIXES:  # the others change
                self._described[file_key] = described
            files.append(described)
        return tuple(files)

    def _described_in_manifests(self) -> dict[tuple[str, int, int], SnapshotFile]:
        """Return the table hashes from the manifests that an earlier process wrote."""
        known = {}
        for path in self._paths():
            with suppress(CorruptionError, FileNotFoundError):
                snapshot = self._load(path)
                for file in snapshot.manifest.files:
                    if file.name.endswith(DATA_SUFFIXES):
                        known[_file_key(snapshot.file_path(file))] = file
        return known

    def receiving_path(self) -> Path:
        """Return the staging directory for an incoming snapshot."""
        return self.path / _RECEIVING

    def all(self) -> list[Snapshot]:
        """Return all snapshots, newest first. Manifests are verified, files are not."""
        return [self._load(path) for path in self._paths()]

    def newest(self, cluster_id: str) -> Snapshot | None:
        """Return the newest snapshot. Raises ForeignDirectoryError if it is another cluster's."""
        paths = self._paths()
        if not paths:
            return None
        snapshot = self._load(paths[0])
        if snapshot.manifest.cluster_id != cluster_id:
            raise ForeignDirectoryError(
                f"{snapshot.path}: belongs to cluster {snapshot.manifest.cluster_id}, "
                f"not {cluster_id}"
            )
        return snapshot

    def remove_foreign(self, cluster_id: str) -> None:
        """Delete the snapshots of the cluster from which this one was recovered.

        A snapshot with a corrupt manifest has no known cluster; it stays and fails when it is used.
        """
        for path in self._paths():
            with suppress(StorageError):
                if self._load(path).manifest.cluster_id != cluster_id:
                    self._remove(path)

    def find(self, metadata: SnapshotMetadata) -> Snapshot | None:
        """Return the snapshot with this metadata, or None. Raises CorruptionError."""
        path = self.path / _name(metadata)
        return self._load(path) if exists(path) else None

    def install_bytes(self, manifest: SnapshotManifest) -> int:
        """Return the extra disk space needed to build a state from the snapshot. Non-blocking."""
        return manifest.size_bytes if self._linker.is_copying else 0

    def prune_for_new(self) -> None:
        """Delete the snapshots that must go before another is added. Raises StorageError."""
        self.remove_old(SNAPSHOTS_KEPT - self._linker.is_copying)

    def remove_old(self, keep: int = SNAPSHOTS_KEPT) -> None:
        """Delete all but the ``keep`` newest and the held snapshots. Raises StorageError."""
        try:
            for path in self._paths()[keep:]:
                if not self._holds[path]:
                    self._remove(path)
        except OSError as error:
            raise translate_os(error, self.path) from None

    def set_aside(self, newest: SnapshotMetadata, among: set[Path] | None = None) -> list[Path]:
        """Rename the unheld snapshots up to ``newest``; return the paths for the caller to delete.

        This never yields to the event loop, so no ``hold`` can intervene. A thread may be creating
        a newer snapshot. ``among`` limits the choice. Raises StorageError.
        """
        try:
            return [
                self._rename_for_removal(path)
                for path in self._paths()
                if path.name <= _name(newest) and not self._holds[path]
                if among is None or path in among
            ]
        except OSError as error:
            raise translate_os(error, self.path) from None

    def directories(self) -> set[Path]:
        """Return the directories of all snapshots, including those that are being deleted."""
        return {*self._paths(), *glob(self.path, f"{_REMOVING}*")}

    def pinned_bytes(self, state: Path) -> int:
        """Return the size of the tables that only unheld snapshots link, and not ``state``.

        Snapshots that are being deleted count too. Non-blocking: a few µs per table.
        """
        sizes = {
            inode: size_bytes
            for path in self.directories()
            if not self._holds[path]
            for inode, size_bytes in _tables(path / STATE)
        }
        return sum(sizes.values()) - sum(sizes.get(inode, 0) for inode, _ in _tables(state))

    def has_any(self) -> bool:
        """Return whether any snapshot exists. Non-blocking."""
        return bool(self._paths())

    def discard(self, metadata: SnapshotMetadata) -> None:
        """Delete a corrupt or unwanted snapshot."""
        self._remove(self.path / _name(metadata))

    def remove_interrupted(self) -> None:
        """Delete what a crash left while creating, deleting or receiving a snapshot."""
        for path in (
            self.path / _CREATING,
            self.path / _RECEIVING,
            *glob(self.path, f"{_REMOVING}*"),
        ):
            shutil.rmtree(path, ignore_errors=True)

    def _remove(self, path: Path) -> None:
        shutil.rmtree(self._rename_for_removal(path), ignore_errors=True)

    def _rename_for_removal(self, path: Path) -> Path:
        # Use a distinct name, because two threads may be deleting snapshots at the same time.
        removing = self.path / f"{_REMOVING}-{path.name}"
        shutil.rmtree(removing, ignore_errors=True)
        with suppress(FileNotFoundError):
            path.rename(removing)
        return removing

    def _paths(self) -> list[Path]:
        names = [path for path in self.path.iterdir() if _NAME.fullmatch(path.name)]
        return sorted(names, reverse=True)

    def _load(self, path: Path) -> Snapshot:
        try:
            encoded = (path / MANIFEST_FILE).read_bytes()
        except FileNotFoundError:
            raise CorruptionError(path / MANIFEST_FILE, "is missing") from None
        return Snapshot(path, decode_manifest(path / MANIFEST_FILE, encoded))


def _tables(path: Path) -> Iterator[tuple[int, int]]:
    """Yield the inode and size of each table and blob file in the directory."""
    with suppress(FileNotFoundError):
        for entry in os.scandir(path):
            if entry.name.endswith(DATA_SUFFIXES):
                with suppress(FileNotFoundError):
                    yield entry.inode(), entry.stat().st_size


def _file_key(path: Path) -> tuple[str, int, int]:
    """Return a key that distinguishes a file from earlier ones with its name or inode."""
    status = path.stat()
    return path.name, status.st_ino, status.st_mtime_ns


def _name(metadata: SnapshotMetadata) -> str:
    """Return the directory name of a snapshot. Names sort from oldest to newest."""
    return f"{metadata.last_included_term:020d}-{metadata.last_included_index:020d}"


def _read_metadata(path: Path) -> SnapshotMetadata:
    """Read a checkpoint's metadata, leaving its files unchanged."""
    state = RocksState(path, read_only=True)
    try:
        metadata = metadata_of(state)
    finally:
        state.close()
    for info_log in glob(path, "LOG*"):
        info_log.unlink()
    return metadata


def metadata_of(state: RocksState) -> SnapshotMetadata:
    """Return the metadata that a snapshot of the current state would have. Non-blocking."""
    index, term, encoded, configuration_index = read_position(state)
    try:
        configuration = Configuration() if encoded is None else Configuration.decode(encoded)
    except ValueError as error:
        raise CorruptionError(state.path, f"its members cannot be read: {error}") from None
    return SnapshotMetadata(index, term, configuration, configuration_index)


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
        self._digest = new_hash(is_xxh3=False)  # replaced for each file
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
                self._handle = self._start_file(os.O_TRUNC)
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
            self._handle = self._start_file(os.O_EXCL)
            self._finish_file()

    def _start_file(self, flag: int) -> int:
        file = self._current_file
        self._digest = new_hash(is_xxh3=file.has_xxh3)
        return os.open(self._file_path(file), os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC | flag, 0o600)

    def _finish_file(self) -> None:
        file, actual = self._current_file, self._digest.hexdigest()
        if self._handle is not None and actual == file.checksum:
            sync(self._handle)
        self._close()
        self.offset = 0
        if actual != file.checksum:
            raise CorruptionError(self._file_path(file), "was corrupted in transit")
        self.file += 1

    def _close(self) -> None:
        if self._handle is not None:
            os.close(self._handle)
        self._handle = None
