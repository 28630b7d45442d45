"""Free space, the reserve and the ballast."""

from __future__ import annotations

import errno
import os
import shutil
from pathlib import Path

import pytest

from anchor.storage import disk_space, rocks
from anchor.storage.disk_space import (
    BALLAST_BYTES,
    BALLAST_FILE,
    BALLAST_PIECES,
    COMPACTIONS_BYTES,
    LARGE_RESERVE_BYTES,
    RESERVE_BYTES,
    DiskSpace,
)
from anchor.storage.state.database import RocksState
from tests.support.cluster.small_disk import small_disk
from tests.support.storage.builders import opened
from tests.support.waiting import eventually

MIB = 1 << 20
GIB = 1 << 30


def test_ballast_allocates_real_blocks_and_can_be_released(tmp_path: Path) -> None:
    disk = DiskSpace(tmp_path)
    assert not disk.ballast_left
    disk.fill_ballast()
    status = (tmp_path / BALLAST_FILE).stat()
    assert status.st_size == disk.ballast_bytes <= BALLAST_BYTES
    assert status.st_blocks * 512 >= disk.ballast_bytes
    disk.fill_ballast()
    assert disk.ballast_left == disk.ballast_bytes
    disk.release_ballast()
    disk.release_ballast()
    assert not disk.ballast_left


def test_ballast_that_does_not_fit_is_removed(tmp_path: Path) -> None:
    disk = DiskSpace(tmp_path)
    disk._scale = 1e9
    disk.fill_ballast()
    assert not disk.ballast_left


@pytest.mark.parametrize("cause", ["macOS has no such call", "the file system cannot"])
def test_ballast_is_written_where_it_cannot_be_preallocated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:

    def fail(*_: object) -> None:
        raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))

    if cause.startswith("macOS"):
        monkeypatch.delattr(os, "posix_fallocate", raising=False)
    else:
        monkeypatch.setattr(os, "posix_fallocate", fail, raising=False)
    disk = DiskSpace(tmp_path)
    for left in (0, disk.ballast_bytes // 3):
        if left:
            os.truncate(tmp_path / BALLAST_FILE, left)
        disk.fill_ballast()
        status = (tmp_path / BALLAST_FILE).stat()
        assert status.st_size == disk.ballast_bytes
        assert status.st_blocks * 512 >= disk.ballast_bytes
    disk._scale = 1e9
    disk.fill_ballast()
    assert not disk.ballast_left


def test_reserve_grows_with_the_tables_up_to_a_limit(tmp_path: Path) -> None:
    disk = DiskSpace(tmp_path)
    base = disk.reserve_bytes(0)
    assert base <= LARGE_RESERVE_BYTES
    assert base < disk.reserve_bytes(1 << 20) < disk.reserve_bytes(1 << 60)
    assert disk.reserve_bytes(1 << 60) == base + COMPACTIONS_BYTES


@pytest.mark.parametrize(
    ("disk_bytes", "memory_bytes", "sizes", "reserve_bytes"),
    [
        (128 * MIB, 64 * GIB, rocks.SMALL, RESERVE_BYTES // 2),
        (4 * GIB, 64 * GIB, rocks.ORDINARY, RESERVE_BYTES),
        (100 * GIB, 2 * GIB, rocks.ORDINARY, RESERVE_BYTES),
        (8 * GIB, 4 * GIB, rocks.LARGE, LARGE_RESERVE_BYTES),
    ],
)
def test_memtables_and_reserve_grow_with_the_disk_and_the_memory(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    disk_bytes: int,
    memory_bytes: int,
    sizes: rocks.Sizes,
    reserve_bytes: int,
) -> None:
    monkeypatch.setattr(disk_space, "size_bytes", lambda _: disk_bytes)
    monkeypatch.setattr(disk_space, "memory_bytes", lambda: memory_bytes)
    with opened(tmp_path / "d") as directory:
        assert directory.disk.reserve_bytes() == reserve_bytes
        flush_bytes = sizes.state_buffer_bytes + 2 * sizes.log_buffer_bytes
        assert flush_bytes <= directory.disk.flush_reserve_bytes
        state = directory.state.family()
        assert rocks.measure(state, "cur-size-active-mem-table") < 200 << 10
        written_bytes = 0
        while not rocks.measure(state, "num-immutable-mem-table", "num-files-at-level0"):
            directory.state.write({b"%d" % written_bytes: bytes(MIB // 4)})
            written_bytes += MIB // 4
        assert written_bytes == pytest.approx(sizes.state_buffer_bytes, abs=MIB)


def test_one_piece_of_ballast_is_released_just_before_a_write_on_a_full_disk(
    tmp_path: Path,
) -> None:
    with opened(tmp_path / "d") as directory:
        directory.disk.fill_ballast()
        before = directory.disk.ballast_left
        directory.disk.minimum_bytes = 1 << 62
        directory.set_cluster_id("c")
        assert directory.disk.ballast_left == before - before // BALLAST_PIECES


def test_directory_with_a_ballast_opens_and_reports_its_sizes(tmp_path: Path) -> None:
    with opened(tmp_path / "d") as directory:
        directory.disk.fill_ballast()
        directory.state.write({b"k%d" % number: bytes(1000) for number in range(1000)})
        before = directory.state.live_bytes()
        assert before >= 1_000_000
        directory.state.compact()
        assert directory.state.table_bytes() > 0
        directory.state.write({b"k%d" % number: None for number in range(1000)})
        directory.state.compact()
        assert directory.state.live_bytes() < before / 10
        assert directory.reserve_bytes() > 0
    with opened(tmp_path / "d") as directory:
        assert directory.disk.ballast_left


def test_slice_size_follows_the_free_space(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with opened(tmp_path / "d") as directory:
        base = directory.disk.flush_reserve_bytes
        monkeypatch.setattr(directory.state, "table_bytes", lambda: 44 * MIB)
        slices = {}
        for left in (60, 45, 42, 24, 23, -1):
            monkeypatch.setattr(directory.disk, "free_bytes", lambda left=left: base + left * MIB)
            slices[left] = directory.slice_bytes() / MIB
        assert slices == {60: 32, 45: 32, 42: 28, 24: 16, 23: 0, -1: 0}
        monkeypatch.setattr(directory.state, "table_bytes", lambda: 2 * MIB)
        monkeypatch.setattr(directory.disk, "free_bytes", lambda: base + 2 * MIB)
        assert directory.slice_bytes()


@pytest.mark.system
def test_full_compaction_fits_after_deletions_when_no_slice_does(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with opened(tmp_path / "d") as directory:
        free = directory.disk.flush_reserve_bytes + 8 * MIB
        monkeypatch.setattr(directory.disk, "free_bytes", lambda: free)
        state = directory.state
        state.write({b"%d" % number: os.urandom(MIB) for number in range(24)})
        state.flush()
        assert (directory.slice_bytes(), directory.full_compaction_limit_bytes()) == (0, 6 * MIB)
        assert not state.is_within(directory.full_compaction_limit_bytes())
        state.write({b"%d" % number: None for number in range(5, 24)})
        assert state.is_within(directory.full_compaction_limit_bytes())
        state.compact()
        assert state.table_bytes() < 6 * MIB


@pytest.mark.system
def test_compactions_resume_after_reopening_a_state_that_ran_out_of_space(
    tmp_path: Path,
) -> None:
    disk = tmp_path / "disk"
    with small_disk(disk, 80):
        state = RocksState(disk / "state", create=True)
        state.write({b"%02d" % number: os.urandom(MIB) for number in range(24)})
        state.compact()
        with (disk / "filling").open("wb", buffering=0) as filling:
            while shutil.disk_usage(disk).free > 8 * MIB:
                filling.write(bytes(MIB))
        assert not state.has_stopped_compacting()
        state.write({b"%02d+" % number: b"" for number in range(24)})
        state.compact()  # this rewrites everything
        state.write({b"%02d" % number: None for number in range(24)})
        state.compact()
        assert state.has_stopped_compacting()
        assert state.table_bytes() > 20 * MIB
        state.reopen()
        state.compact()
        assert not state.has_stopped_compacting()
        assert state.table_bytes() < MIB
        assert state.get(b"07+") == b""
        state.close()


def test_small_disk_uses_small_tables_and_slices(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rocks, "is_small", lambda _: True)
    with opened(tmp_path / "d") as directory:
        monkeypatch.setattr(directory.state, "table_bytes", lambda: 44 * MIB)
        free = directory.disk.flush_reserve_bytes + 6 * MIB
        monkeypatch.setattr(directory.disk, "free_bytes", lambda: free)
        assert directory.slice_bytes() == 4 * MIB
        for number in range(40):
            # RocksDB never stalls a write, so the writer waits for flushes, as the replica does.
            eventually("the flushes have caught up", lambda: directory.state.backlog() < 1)
            directory.state.write({b"%d" % number: os.urandom(MIB // 4)})
        directory.state.flush()
        sizes = [table["size"] for table in directory.state.family().live_files()]
        assert sum(sizes) > 10 * MIB
        assert max(sizes) < 7 * MIB  # three memtables, if they are flushed together
