"""The binding discards the errors of manual compactions, which must not pass as successes."""

import os
import shutil
from contextlib import contextmanager, suppress

import pytest

from anchor.fsm import encode_put
from anchor.storage import CorruptionError, DiskFullError, rocks
from tests.node.diskspace.reclaiming import DATA_BYTES, VALUE_BYTES, Node
from tests.support.cluster.small_disk import small_disk
from tests.support.storage.builders import opened

pytestmark = pytest.mark.system  # RocksDB pauses for a second after each failure.


@pytest.fixture(autouse=True)
def _no_automatic_compaction(monkeypatch):
    """On a small disk, RocksDB would merge two tables while the test fills the disk."""
    monkeypatch.setattr(rocks, "SMALL", rocks.ORDINARY)


@contextmanager
def uncompacted_node(path):
    """Yield a node whose state and log each have two tables that a compaction must merge."""
    with opened(path) as directory:
        node = Node(directory)
        for key in (b"first", b"second"):
            node.commit(encode_put(key, os.urandom(DATA_BYTES // 2)))
            node.machine.flush()
            directory.state.flush()
            directory.log.flush()
        try:
            yield node
        finally:
            assert node.snapshots.stop(10)
            with suppress(CorruptionError):
                directory.close()


def damage_a_table(database):
    """Damage the newest table with values, of which no block is cached."""
    table = max(file for file in database.glob("*.sst") if file.stat().st_size > VALUE_BYTES)
    with table.open("r+b") as file:
        file.seek(table.stat().st_size // 2)
        file.write(b"damage")
    return table


def test_a_damaged_table_fails_a_compaction_of_the_state(tmp_path):
    with uncompacted_node(tmp_path / "d") as node:
        state = node.directory.state
        table = damage_a_table(state.path)
        for compact in (state.compact, state.rewrite):
            with pytest.raises(CorruptionError, match=table.name):
                compact()


def test_a_damaged_table_fails_a_rewrite_of_the_log_and_its_waiting_writers(tmp_path, monkeypatch):
    with uncompacted_node(tmp_path / "d") as node:
        table = damage_a_table(node.directory.path / "raft.db")
        monkeypatch.setattr(rocks, "log_backlog", lambda *_: 1)
        for call in (node.directory.log.rewrite, node.directory.log.backlog):
            with pytest.raises(CorruptionError, match=table.name):
                call()


@pytest.mark.parametrize("part", ["state", "log"])
def test_a_defragmentation_fails_while_the_disk_is_full(tmp_path, monkeypatch, part):
    """Another program fills the disk after the node has measured the free space."""
    disk = tmp_path / "disk"
    with small_disk(disk, 80), uncompacted_node(disk / "d") as node:
        directory, filling = node.directory, disk / "filling"
        if part == "log":
            directory.state.compact()
            node.snapshots.take().release()
            directory.log.drop_prefix(2)
            node.snapshots.retain_log("node2", 2)
        monkeypatch.setattr(directory, "free_bytes", lambda: 1 << 30)
        with filling.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(disk).free - DATA_BYTES // 4)
        assert not node._reclaimer.reclaim_now()
        if part == "log":
            with pytest.raises(DiskFullError):
                directory.log.rewrite()
        filling.unlink()
        assert node._reclaimer.reclaim_now(rewrite=True)
        assert not directory.log.rewrite() & directory.live_tables()


def test_maintenance_starts_no_flush_on_a_full_disk(tmp_path):
    """After a failed flush, RocksDB rejects all writes, and the node must restart."""
    disk = tmp_path / "disk"
    with small_disk(disk, 80), uncompacted_node(disk / "d") as node:
        node.commit(encode_put(b"unflushed", os.urandom(VALUE_BYTES)))
        with (disk / "filling").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(disk).free)
        assert not node._reclaimer.reclaim_now()
        node._compactor.free_space(node.machine.applied_index)
        node._compactor.compact_history_range()
        with pytest.raises(DiskFullError, match="almost no space"):
            node.directory.flushed_tables()
        (disk / "filling").unlink()
        assert node._reclaimer.reclaim_now()
