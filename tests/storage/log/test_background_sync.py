"""Background syncs through kernel AIO, and the fallback without it."""

from __future__ import annotations

import os
import select
from pathlib import Path

import pytest

from anchor.raft import Entry, EntryKind, HardState
from anchor.storage import DataDirectory, rocks
from anchor.storage.errors import StorageError, SyncError
from anchor.storage.log.kernel_sync import KernelSync
from anchor.storage.log.sync_mark import SyncMark
from anchor.storage.rocksdb_files.current_log import PADDING_BYTES
from tests.support.cluster.loop_disk import Disk, unavailable_reason
from tests.support.linux import needs_linux
from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.storage.builders import NODE_ID, entry, opened
from tests.support.storage.torn_tails import sync_in_background


def large_entry(index: int) -> Entry:
    """Return an entry so large that a few hundred fill a memtable."""
    return Entry(index, 1, EntryKind.COMMAND, b"<entry %d>" % index * 1000)


@pytest.mark.system
@needs_linux
def test_entries_reported_durable_are_in_the_synced_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """RocksDB may start a new log between two writes that share a sync."""
    monkeypatch.setattr(rocks, "sizes_on", lambda _: rocks.ORDINARY)
    with opened(tmp_path / "d") as directory:
        log, current = directory.log, directory._database._current_log
        log.append([], HardState(1))
        durable, background_syncs, files = 0, 0, set()
        for index in range(1, 1500):
            log.append([large_entry(index)])
            if index % 3:
                continue
            if sync_in_background(log):
                background_syncs += 1
                files.add(Path(f"/proc/self/fd/{current.file}").readlink())
                end = os.lseek(current.file, 0, os.SEEK_END)
                size_bytes = 100_000 + PADDING_BYTES
                newest = os.pread(current.file, size_bytes, max(0, end - size_bytes))
                for covered in range(durable + 1, index + 1):
                    assert b"<entry %d>" % covered in newest
            durable = index
        assert len(files) > 2
        assert background_syncs > 450  # all except those after a log switch


@pytest.mark.system
def test_background_sync_survives_a_power_cut_and_fails_after_it(tmp_path: Path) -> None:
    if reason := unavailable_reason():
        pytest.skip(reason)
    disk = Disk(tmp_path / "disk", 64, commit_seconds=600)
    try:
        with opened(disk.path / "d"):
            pass  # creation needs a write of its own
        directory = DataDirectory.open(disk.path / "d", NODE_ID)
        log = directory.log
        log.append([entry(1)], HardState(1))
        assert not sync_in_background(log)  # the file of the first write is unknown
        log.append([entry(2)])
        assert sync_in_background(log)
        log.append([entry(3)])
        disk.cut_power()
        with pytest.raises(SyncError):
            sync_in_background(log)
        with pytest.raises(StorageError):
            directory.close()
        disk.unmount()
        disk.mount()
        with opened(disk.path / "d") as reopened:
            assert reopened.log.last_index() == 2
            assert reopened.log.entries(1, 2, 1000) == [entry(1), entry(2)]
    finally:
        disk.remove()


def test_a_background_sync_excludes_writes_made_during_it(tmp_path: Path) -> None:
    """If the next write goes to a new log, a sync of that log alone would miss them."""
    with opened(tmp_path / "d") as directory:
        log, database = directory.log, directory._database
        log.append([entry(1)], HardState(1))
        log.sync()
        log.append([entry(2)])
        before = database.counts
        if log.synced_event is None or not log.begin_sync():
            pytest.skip(UNSUPPORTED + "the kernel cannot sync in the background here")
        log.append([entry(3)])
        database.families()[0].flush()  # starts a new log
        log.append([entry(4)])
        assert select.select([log.synced_event], [], [], 10)[0]
        log.end_sync()
        assert SyncMark.read(tmp_path / "d" / "synced") == before
        assert not sync_in_background(log)


def test_unsupported_aio_falls_back_to_a_blocking_sync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A file system rejects the first sync, and a container rejects the setup."""
    with opened(tmp_path / "d") as directory:
        log = directory.log
        log.append([entry(1)], HardState(1))
        log.sync()
        log.append([entry(2)])
        reading_end, writing_end = os.pipe()  # which cannot be synced
        monkeypatch.setattr(directory._database._current_log, "file", reading_end)
        assert not sync_in_background(log)
        log.append([entry(3)])
        assert not sync_in_background(log)
        os.close(writing_end)
    monkeypatch.setattr("platform.machine", lambda: "abacus")
    with pytest.raises(OSError, match="AIO is not supported"):
        KernelSync()
    with opened(tmp_path / "d") as directory:
        directory.log.append([entry(4)])
        assert directory.log.synced_event is None
        assert not sync_in_background(directory.log)
