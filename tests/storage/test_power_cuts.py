"""Real power cuts on ext4 and XFS, while the kernel writes pages and another writer syncs."""

from __future__ import annotations

import ctypes
import os
import random
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from anchor.storage import DataDirectory, StorageError
from anchor.storage.state import blobs
from anchor.system.fsync import sync_file
from tests.storage import large_values
from tests.support.cluster import loop_disk
from tests.support.plugins.seeds import SEED
from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.scale import scaled
from tests.support.storage.builders import NODE_ID, as_after_a_crash, configuration, opened
from tests.support.storage.torn_tails import (
    PAGE_BYTES,
    append,
    newest_log,
    records_end,
    sync_in_background,
)

WRITE_AND_WAIT = 7  # SYNC_FILE_RANGE_WAIT_BEFORE, _WRITE and _WAIT_AFTER

on_both = pytest.mark.parametrize("disk", ["ext4", "xfs"], indirect=True)


@pytest.fixture
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[loop_disk.Disk]:
    """Mount a file system, by default an ext4 that does not commit its journal on a timer."""
    file_system = getattr(request, "param", "ext4")
    if (obstacle := loop_disk.unavailable_reason(file_system)) is not None:
        pytest.skip(obstacle)
    size_mib = max(64, loop_disk.MIN_SIZE_MIB[file_system])
    disk = loop_disk.Disk(tmp_path / "disk", size_mib, 300, file_system)
    yield disk
    disk.remove()


def write_back(path: Path, start: int, size_bytes: int = 0) -> None:
    """Write these pages, or all from ``start`` on, to the disk, as the kernel may at any time."""
    sync_file_range = ctypes.CDLL(None).sync_file_range
    sync_file_range.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)
    with path.open("rb") as file:
        assert sync_file_range(file.fileno(), start, size_bytes, WRITE_AND_WAIT) == 0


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
        write_back(log, records_end(log) - PAGE_BYTES)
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
@on_both
def test_synced_entries_survive_power_cuts_amid_padding_and_log_switches(
    disk: loop_disk.Disk,
) -> None:
    rng, path, synced = random.Random(SEED), disk.path / "node", []
    with opened(path) as directory:
        directory.bootstrap("c", configuration())
    for _ in range(scaled(12)):
        directory = DataDirectory.open(path, NODE_ID)
        try:
            written = directory.log.entries(1, directory.log.last_index(), 1 << 30)[1:]
            assert written[: len(synced)] == synced
            for _ in range(rng.randint(3, 60)):
                written.append(append(directory, rng.choice([100, 100, 3000, 9000, 40_000])))
                if (chance := rng.random()) < 0.05:
                    directory.log.flush()
                elif chance < 0.7:
                    sync_in_background(directory.log)
                    synced = [*written]
            start = records_end(log := newest_log(path)) // PAGE_BYTES
            for _ in range(4):
                append(directory, 5000)
            for page in rng.sample(range(start, start + 6), 3):
                write_back(log, page * PAGE_BYTES, PAGE_BYTES)
            if rng.random() < 0.5:
                (disk.path / "other").write_bytes(b"commits the journal")
                sync_file(disk.path / "other")
            disk.cut_power()
        finally:
            with suppress(StorageError):
                directory.close()
        disk.unmount()
        disk.mount()
    with opened(path) as directory:
        assert directory.log.entries(2, synced[-1].index, 1 << 30) == synced


@pytest.mark.system
@on_both
def test_a_full_disk_takes_the_writes_that_fit_into_the_padding(
    disk: loop_disk.Disk, tmp_path: Path
) -> None:
    """The node is then killed, and starts again without a warning."""
    with as_after_a_crash(disk.path / "node", tmp_path / "killed") as directory:
        directory.bootstrap("c", configuration())
        append(directory, 100)
        directory.log.sync()
        directory.disk.release_ballast()
        loop_disk.fill(disk.path / "filler")
        for _ in range(20):
            last = append(directory, 3000)
            sync_in_background(directory.log)
        (disk.path / "filler").unlink()
    with opened(tmp_path / "killed") as directory:
        assert directory.log.last_index() == last.index
        assert not any("discarded" in line for line in directory.warnings)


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
