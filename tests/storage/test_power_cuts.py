"""A real power cut on ext4, while another writer syncs its own file on the same file system."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from anchor.storage import DataDirectory, StorageError
from anchor.storage.state import blobs
from anchor.system.fsync import sync_file
from tests.cluster.harness import loop_disk
from tests.storage import large_values
from tests.storage.builders import NODE_ID, configuration, opened
from tests.storage.torn_tails import PAGE_BYTES, append, newest_log
from tests.support.plugins.tiers import UNSUPPORTED

WRITE_AND_WAIT = 7  # SYNC_FILE_RANGE_WAIT_BEFORE, _WRITE and _WAIT_AFTER


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[loop_disk.Disk]:
    """Mount an ext4 file system that does not commit its journal on a timer during the test."""
    if (obstacle := loop_disk.unavailable_reason()) is not None:
        pytest.skip(obstacle)
    disk = loop_disk.Disk(tmp_path / "disk", 64, commit_seconds=300)
    yield disk
    disk.remove()


def write_back(path: Path, start: int) -> None:
    """Write the pages from ``start`` on to the disk, as the kernel may do at any time."""
    sync_file_range = ctypes.CDLL(None).sync_file_range
    sync_file_range.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)
    with path.open("rb") as file:
        assert sync_file_range(file.fileno(), start, 0, WRITE_AND_WAIT) == 0


@pytest.mark.system
def test_synced_entries_survive_when_only_later_unsynced_pages_reach_the_disk(
    disk: loop_disk.Disk,
) -> None:
    """The other writer's fsync commits the new size of the log, and the holes with it."""
    path = disk.path / "node"
    directory = DataDirectory.open(path, NODE_ID)
    try:
        directory.bootstrap("c", configuration())
        synced = [append(directory, 30_000) for _ in range(3)]
        directory.log.sync()
        for _ in range(3):
            append(directory, 1 << 18)
        log = newest_log(path)
        write_back(log, log.stat().st_size - PAGE_BYTES)
        (disk.path / "other").write_bytes(os.urandom(PAGE_BYTES))
        sync_file(disk.path / "other")
        disk.cut_power()
    finally:
        with suppress(StorageError):
            directory.close()
    disk.unmount()
    disk.mount()
    has_hole = bytes(PAGE_BYTES) in log.read_bytes()
    with opened(path) as directory:
        assert directory.log.entries(2, synced[-1].index, 1 << 30) == synced
        if not has_hole:
            pytest.skip(UNSUPPORTED + "this kernel wrote the pages in order")
        assert any(line.startswith(f"{log}: discarded") for line in directory.warnings)


@pytest.mark.system
@pytest.mark.parametrize("step", ["write_again", "compact", "relocate"])
def test_large_values_survive_a_power_cut_during_a_relocation(
    disk: loop_disk.Disk, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    """The power fails after the first such step, when the log lacks the relocated values."""
    directory = DataDirectory.open(disk.path / "node", NODE_ID)
    try:
        large_values.overwrite(directory, 20)
        directory.log.record_snapshot(directory.create_snapshot().metadata)
        directory.log.drop_prefix(20)
        large_values.overwrite(directory, 30)
        directory.state.flush()
        directory.state.compact_references()
        large_values.overwrite(directory, 32)
        owner = blobs if step == "relocate" else directory.state
        original = getattr(owner, step)

        def cut_power_after(*arguments: object) -> None:
            original(*arguments)
            disk.cut_power()
            raise InterruptedError

        monkeypatch.setattr(owner, step, cut_power_after)
        assert directory.state.garbage_bytes()
        with pytest.raises(InterruptedError):
            blobs.relocate(directory.state, directory.state.blob_files())
    finally:
        with suppress(StorageError):
            directory.close()
    disk.unmount()
    disk.mount()
    with opened(disk.path / "node") as directory:
        assert directory.log.last_index() == 32
        large_values.check_values(directory)
