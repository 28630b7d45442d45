"""Disk space returns after data is deleted, once, with a real directory and a simulated clock."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import gevent
import pytest

from anchor.fsm import (
    CloseSession,
    Lifetime,
    OpenSession,
    Write,
    encode_command,
    encode_put,
    session_id,
)
from anchor.node.diskspace import compactor, reclaim
from anchor.node.diskspace.reclaim import (
    CHECK_SECONDS,
    MAX_WAIT_SECONDS,
    SpaceReclaimer,
)
from anchor.node.snapshots import snapshots as snapshots_module
from anchor.storage.rocks import MIN_MERGED_TABLES
from anchor.storage.state import blobs
from tests.node.diskspace.reclaiming import DATA_BYTES, KEYS, VALUE_BYTES, Node
from tests.support.storage.builders import opened, with_protocol


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Node]:
    """Return a node with live data and a snapshot of it. The thresholds are scaled down."""
    monkeypatch.setattr(reclaim, "MIN_GAIN_BYTES", DATA_BYTES // 4)
    monkeypatch.setattr(snapshots_module, "MIN_TAIL_BYTES", 0)
    with opened(tmp_path / "d") as directory:
        node = Node(directory)
        node.write(VALUE_BYTES)
        node.snapshots.take().release()
        yield node
        assert node.snapshots.stop(10)


def test_the_space_of_overwritten_values_returns_in_one_pass(node: Node) -> None:
    """Tables, snapshots and the log all shrink, and neither time nor a restart repeats the pass."""
    node.write(1)
    node.compact_history()
    assert node.data_bytes() > 2 * DATA_BYTES
    node.idle(10)
    assert node.data_bytes() < 3 * VALUE_BYTES
    node.restart()
    node.idle(120)
    assert (node.passes, node.taken) == (1, [])


@pytest.mark.system
@pytest.mark.parametrize("on_request", [False, True])
def test_a_pass_waits_for_the_purge_of_a_large_lease(node: Node, *, on_request: bool) -> None:
    """Its bytes leave the history with one command, but its records are deleted afterwards."""
    node.commit(encode_command(OpenSession(10**6, 7, 10, 1)))
    lease = Lifetime(session=session_id(1))
    for key in range(2 * KEYS):
        node.commit(encode_command(Write(b"%d" % key, os.urandom(VALUE_BYTES), lifetime=lease)))
    node.commit(encode_command(CloseSession(1)))
    node.write(1, keys=1)
    node.compact_history()

    def purge() -> None:
        while node.machine.purge():
            gevent.sleep(0.05)

    if on_request:
        purging = gevent.spawn(purge)
        reclaimer = SpaceReclaimer(node.directory, node.snapshots, node._compactor, node.machine)
        assert reclaimer.reclaim_now()
        purging.get()
    else:
        node.idle(6)
        purge()
        node.idle(10)
    assert node.data_bytes() < 3 * VALUE_BYTES


def test_a_restart_does_not_forget_dead_data(node: Node) -> None:
    """The node stopped before its first check after the history compaction."""
    node.write(1)
    node.compact_history()
    node.restart()
    node.idle(10)
    assert node.data_bytes() < 3 * VALUE_BYTES


def test_nothing_is_done_for_a_small_gain(node: Node) -> None:
    """The snapshot and the log stay."""
    node.write(1, keys=2)
    node.compact_history()
    before = node.taken, node.first_index
    node.idle(120)
    assert (node.passes, node.taken, node.first_index) == (0, *before)


def test_continuous_overwrites_delay_a_pass_only_for_a_while(node: Node) -> None:
    """The amount of dead data never settles."""
    while not node.passes:
        assert node.now <= MAX_WAIT_SECONDS + 4 * CHECK_SECONDS
        node.write(VALUE_BYTES, keys=2)
        node.compact_history()
        node.idle(CHECK_SECONDS)
    assert node.now >= MAX_WAIT_SECONDS


def test_the_next_pass_waits_for_the_pause_after_a_slow_one(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reclaim, "pause_seconds", lambda _: 100)
    for _ in range(2):
        node.write(VALUE_BYTES)
        node.write(1)
        node.compact_history()
        node.idle(30)
        assert node.passes == 1
    node.idle(60)
    assert node.passes == 2


def test_a_snapshot_of_replaced_tables_goes_once_no_member_needs_it(node: Node) -> None:
    """RocksDB's own compactions cause this too, without any dead data."""
    node.write(VALUE_BYTES)
    node.directory.state.compact()
    taken = node.taken
    node.snapshots.retain_log("node2", 1)
    node.idle(60)
    assert node.taken == taken != []
    node.snapshots.release_log("node2")
    node.idle(CHECK_SECONDS)
    assert (node.passes, node.taken) == (0, [])


@pytest.fixture
def blob_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Node]:
    """Return a node whose values are all in one blob file."""
    monkeypatch.setattr(reclaim, "MIN_GAIN_BYTES", VALUE_BYTES // 2)
    monkeypatch.setattr(compactor, "HISTORY_THRESHOLD_BYTES", VALUE_BYTES)
    monkeypatch.setattr(snapshots_module, "MIN_TAIL_BYTES", 0)
    with opened(tmp_path / "d") as directory:
        node = Node(directory)
        directory.state.write(with_protocol(7))
        node.write(VALUE_BYTES)
        node.machine.flush()
        directory.state.flush()
        yield node
        assert node.snapshots.stop(10)


def kill_values(node: Node, keys: int) -> None:
    node.write(1, keys)
    node.commit(encode_put(b"last", b""))  # The record of the last revision stays.
    node.compact_history()


def values_in_blob_files(node: Node) -> int:
    return node.directory.state.blob_bytes() // VALUE_BYTES


def test_a_dead_blob_file_goes_with_the_trimmed_history(blob_node: Node) -> None:
    assert values_in_blob_files(blob_node) == KEYS
    kill_values(blob_node, KEYS)
    assert blob_node._compactor.is_history_due()
    blob_node._compactor.compact_history_range()
    assert not blob_node.directory.state.blob_files()


def test_little_garbage_stays_until_a_defragmentation(blob_node: Node) -> None:
    kill_values(blob_node, 1)
    blob_node.idle(60)
    assert values_in_blob_files(blob_node) == KEYS
    assert blob_node._compactor.compact_now()
    assert values_in_blob_files(blob_node) == KEYS - 1


def test_a_busy_node_leaves_a_half_dead_file_until_it_has_settled(blob_node: Node) -> None:
    kill_values(blob_node, KEYS // 2)
    while not blob_node.passes:
        for size_bytes in (VALUE_BYTES, 1):
            blob_node.commit(encode_put(b"busy", os.urandom(size_bytes)))
        blob_node.commit(encode_put(b"last", b""))
        blob_node.compact_history()
        blob_node.idle(CHECK_SECONDS)
    assert values_in_blob_files(blob_node) == KEYS
    blob_node.idle(120)
    assert (blob_node.passes, values_in_blob_files(blob_node)) == (2, KEYS // 2)


def test_a_relocation_waits_for_space(blob_node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """References are compacted however little is free, but live values need room."""
    directory = blob_node.directory
    kill_values(blob_node, KEYS // 2)
    free_bytes = directory.disk.flush_reserve_bytes + DATA_BYTES // 4
    monkeypatch.setattr(directory, "free_bytes", lambda: free_bytes)
    assert not blob_node._compactor.compact_now()
    assert directory.state.garbage_bytes() // VALUE_BYTES == KEYS // 2
    free_bytes += DATA_BYTES
    assert blob_node._compactor.compact_now()
    assert values_in_blob_files(blob_node) == KEYS // 2


def test_a_snapshot_shares_blob_files_and_pins_dead_ones(blob_node: Node) -> None:
    directory = blob_node.directory
    snapshot = directory.create_snapshot()
    snapshot.verify()
    assert directory.snapshots.pinned_bytes(directory.state.path) < VALUE_BYTES
    kill_values(blob_node, KEYS)
    assert blob_node._compactor.compact_now()
    assert directory.snapshots.pinned_bytes(directory.state.path) // VALUE_BYTES == KEYS
    installation = directory.prepare(snapshot)
    (file,) = installation.state.blob_files()
    assert file.path.stat().st_nlink > 1
    assert len(installation.state.get(b"k0") or b"") > VALUE_BYTES
    directory.abandon(installation)


@pytest.mark.parametrize("on_request", [False, True])
def test_small_blob_files_are_merged_without_any_dead_data(
    blob_node: Node, monkeypatch: pytest.MonkeyPatch, *, on_request: bool
) -> None:
    monkeypatch.setattr(blobs, "MAX_SMALL_FILES", 4)
    monkeypatch.setattr(blobs, "STEP_FILES", 6)
    state = blob_node.directory.state
    (large_file,) = state.blob_files()
    for number in range(12):
        blob_node.commit(encode_put(b"lasting%d" % number, os.urandom(5000)))
        blob_node.machine.flush()
        state.flush()
    blob_node.snapshots.take().release()
    records = list(state.scan(b""))
    if on_request:
        assert blob_node._reclaimer.reclaim_now()
    else:
        blob_node.idle(10)
    files = state.blob_files()
    assert (len(files), files[0], blob_node.taken) == (3, large_file, [])
    assert list(state.scan(b"")) == records
    blob_node.idle(60)
    assert state.blob_files() == files


def test_small_tables_whose_keys_are_no_longer_written_are_merged(blob_node: Node) -> None:
    state = blob_node.directory.state
    for number in range(MIN_MERGED_TABLES):
        state.write({b"z%d" % number: b""})
        state.compact()
    assert len(state.family().live_files()) >= MIN_MERGED_TABLES
    blob_node.idle(CHECK_SECONDS)
    assert len(state.family().live_files()) == 1
    assert len(list(state.iterate(b"z"))) == MIN_MERGED_TABLES
