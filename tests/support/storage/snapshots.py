"""Fills, copies and interrupts a store of snapshots."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

from anchor.fsm import StateMachine
from anchor.raft import HardState
from anchor.storage import DataDirectory, Snapshot, SnapshotStaging
from tests.support.fsm.entries import command, put
from tests.support.storage.builders import configuration, copy_at_rest

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    import pytest


CHUNK_BYTES = 700


def chunks(source: Snapshot, staging: SnapshotStaging) -> Iterator[bytes]:
    """Yield the missing bytes in chunks."""
    while not staging.is_complete:
        file = source.manifest.files[staging.file]
        content = source.file_path(file).read_bytes()
        yield content[staging.offset : staging.offset + CHUNK_BYTES]


def fill(source: Snapshot, staging: SnapshotStaging) -> None:
    """Write all missing bytes."""
    for chunk in chunks(source, staging):
        staging.write(chunk)


def grow(directory: DataDirectory, last_index: int) -> StateMachine:
    """Append and apply entries up to ``last_index``; each writes its index to key ``k``."""
    machine = StateMachine(directory.state)
    first = directory.log.last_index() + 1
    if directory.is_new:
        directory.bootstrap("c", configuration())
        machine.apply(directory.log.entries(1, 1, 1))
        first = 2
    machine.apply(directory.log.entries(machine.applied_index + 1, first - 1, 1 << 30))
    written = [command(i, put(b"k", b"%d" % i)) for i in range(first, last_index + 1)]
    directory.log.append(written)
    directory.log.sync()
    machine.apply(written)
    return machine


def copy_snapshot(snapshot: Snapshot, directory: DataDirectory) -> Snapshot:
    """Copy a snapshot into another directory, as a transfer would."""
    path = directory.path / "snapshots" / snapshot.path.name
    shutil.copytree(snapshot.path, path)
    return Snapshot(path, snapshot.manifest)


def join(directory: DataDirectory) -> None:
    """Make the directory a member of the same cluster."""
    directory.set_cluster_id("c")
    directory.log.append([], HardState(1, None))
    directory.log.sync()


class CrashRecorder:
    """Copies a directory around each step, to capture what a crash there would leave."""

    def __init__(self, path: Path, copies: Path, patch: pytest.MonkeyPatch) -> None:
        self.path = path
        self.copies = copies
        self.taken = 0
        self._patch = patch

    def watch(self, owner: object, name: str) -> None:
        """Copy the directory before and after each call of ``owner.name``."""
        original = getattr(owner, name)

        def call(*arguments: object, **options: object) -> object:
            self.take()
            result = original(*arguments, **options)
            self.take()
            return result

        self._patch.setattr(owner, name, call)

    def take(self) -> None:
        """Copy the directory now."""
        copy_at_rest(self.path, self.copies / str(self.taken))
        self.taken += 1
