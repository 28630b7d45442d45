"""Finding and padding the newest write-ahead log while RocksDB creates and deletes logs."""

import errno
import os
import random
from pathlib import Path

import pytest

from anchor.storage.rocksdb_files import current_log
from anchor.storage.rocksdb_files.current_log import PADDING_BYTES, CurrentLog
from anchor.storage.rocksdb_files.framing import BLOCK_BYTES, HEADER
from anchor.storage.rocksdb_files.manifest import current_manifest, live_logs, read_manifest
from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.storage.builders import configuration, copy_at_rest, opened
from tests.support.storage.torn_tails import PAGE_BYTES, append, newest_log, records_end


class Node:
    """An open directory, with the entries that were written to it."""

    def __init__(self, directory):
        self.directory = directory
        self.entries = []
        self._database = directory._database
        directory.bootstrap("c", configuration())

    def write(self, size_bytes):
        """Return whether the kernel could sync this write. If so, the tracked log must have it."""
        self.entries.append(append(self.directory, size_bytes))
        current = self._database._current_log
        if is_tracked := current.has_all_after(self._database._written - 1):
            assert Path(f"/proc/self/fd/{current.file}").readlink() == self.log
        return is_tracked

    @property
    def log(self):
        return newest_log(self.directory.path)

    @property
    def padding_bytes(self):
        return self.log.stat().st_size - records_end(self.log)

    def use_up_padding(self):
        """Leave so little that the next write extends the log."""
        while self.padding_bytes > 90:
            self.write(min(5000, self.padding_bytes // 3) if self.padding_bytes > 160 else 0)

    def switch_log(self):
        """Start a new log, and keep the old one alive."""
        self._database.families()[0].flush()

    def assert_survives_a_kill(self):
        copy_at_rest(self.directory.path, copy := self.directory.path.with_name("killed"))
        with opened(copy) as directory:
            assert directory.log.entries(2, directory.log.last_index(), 1 << 30) == self.entries
            assert not any("discarded" in line for line in directory.warnings)


@pytest.fixture
def node(request, tmp_path, monkeypatch):
    file_system = getattr(request, "param", "ext4")
    monkeypatch.setattr(current_log, "file_systems_at", lambda _: {file_system})
    with opened(tmp_path / "d") as directory:
        if directory.log.synced_event is None:
            pytest.skip(UNSUPPORTED + "the kernel cannot sync in the background here")
        yield Node(directory)


def test_small_writes_rarely_extend_the_log(node):
    sizes, rng = set(), random.Random(0)
    for _ in range(150):
        assert node.write(rng.randrange(6000))
        sizes.add(node.log.stat().st_size)
    assert len(sizes) == 1 + records_end(node.log) // PADDING_BYTES
    node.assert_survives_a_kill()


@pytest.mark.parametrize("rest_bytes", range(HEADER.size + 2))
def test_a_record_is_found_after_any_end_of_a_block(node, rest_bytes):
    node.write(10_000)
    start = records_end(node.log)
    node.write(10_000)
    overhead = records_end(node.log) - start - 10_000
    node.write(BLOCK_BYTES - rest_bytes - records_end(node.log) - overhead)
    assert records_end(node.log) == BLOCK_BYTES - rest_bytes
    assert node.write(2 * BLOCK_BYTES)
    node.switch_log()
    assert not node.write(100)


def test_small_writes_among_large_ones_get_no_padding(node):
    for size_bytes in [80_000, 80_000, 100] * 4:
        assert node.write(size_bytes)
    assert node.padding_bytes == 0


@pytest.mark.parametrize("node", ["nfs4", "btrfs", "tmpfs", "fuse.sshfs"], indirect=True)
def test_other_file_systems_get_no_padding(node):
    assert node.write(100)
    assert node.padding_bytes == 0


def test_a_write_to_a_new_log_is_not_looked_for_in_the_old_padding(node):
    """RocksDB has not cut the old log yet, and the new one stays empty until it gets a record."""
    node.use_up_padding()
    node.write(100)
    old, size_bytes = node.log, node.log.stat().st_size
    node.switch_log()
    os.truncate(old, size_bytes)
    assert not node.write(100)
    assert node.write(100)
    node.switch_log()
    node.directory._database._current_log.wrote(node.directory._database._written)
    assert node.log.stat().st_size == 0


def test_the_log_may_be_switched_just_before_it_is_padded(node, monkeypatch):
    old, write = node.log, os.write

    def switch_first(*arguments):
        monkeypatch.setattr(os, "write", write)
        node.switch_log()
        return write(*arguments)

    node.use_up_padding()
    monkeypatch.setattr(os, "write", switch_first)
    node.entries.append(append(node.directory, 100))
    assert old.stat().st_size - records_end(old) == PADDING_BYTES
    assert not node.write(100)
    node.assert_survives_a_kill()
    node.directory.log.sync()
    assert old not in live_logs(old.parent, read_manifest(current_manifest(old.parent)))


@pytest.mark.parametrize("free_bytes", [0, 5, PAGE_BYTES + 1000])
def test_the_disk_may_fill_within_the_padding(node, monkeypatch, free_bytes):
    write, left = os.write, [free_bytes]

    def write_what_fits(file, content):
        if not left[0]:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        written = write(file, content[: left[0]])
        left[0] -= written
        return written

    node.use_up_padding()
    with monkeypatch.context() as patch:
        patch.setattr(os, "write", write_what_fits)
        assert node.write(100)
        assert node.padding_bytes == free_bytes
        assert all(node.write(1500) for _ in range(5))
    node.switch_log()
    assert not node.write(100)
    node.assert_survives_a_kill()


def test_after_a_failed_read_rocksdb_syncs_until_the_padding_is_used_up(node, monkeypatch):
    def fail(*_):
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    node.write(100)
    with monkeypatch.context() as patch:
        patch.setattr(os, "pread", fail)
        assert not node.write(100)
    assert [node.write(size) for size in (100, PADDING_BYTES, 100)] == [False, True, True]
    node.assert_survives_a_kill()


def test_a_log_that_is_deleted_after_the_listing_is_not_used(tmp_path):
    vanished = tmp_path / "000055.log"
    vanished.symlink_to(tmp_path / "deleted")  # it is listed, but cannot be opened
    current = CurrentLog(tmp_path)
    current.wrote(1)
    assert not current.has_all_after(1)

    (tmp_path / "000056.log").touch()
    current.wrote(2)
    assert not current.has_all_after(1)
    assert current.has_all_after(2)
    current.close()
