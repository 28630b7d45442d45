"""A node's own snapshots on a real disk: creating and holding them, and truncating the log."""

from __future__ import annotations

import logging
import shutil
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import MagicMock

import gevent
import pytest

from anchor.fsm import StateMachine
from anchor.node.node import Node
from anchor.node.snapshots import snapshots as snapshots_module
from anchor.node.snapshots.snapshots import MAX_REPLAY_SECONDS, Thresholds
from anchor.raft import HardState
from anchor.replica.errors import Stopping
from anchor.storage import DiskFullError, rocks
from anchor.storage.log import rocks_log
from tests.support.node.snapshot_harness import Member
from tests.support.storage.builders import opened
from tests.support.storage.snapshots import copy_snapshot as copied
from tests.support.storage.snapshots import grow
from tests.support.waiting import run_until


@pytest.fixture
def member(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Member]:
    """Yield a member that takes a snapshot every 40 entries, without pauses."""
    monkeypatch.setattr(snapshots_module, "CHECK_SECONDS", 0.001)
    monkeypatch.setattr(snapshots_module, "MAX_REST_SECONDS", 0.0)
    monkeypatch.setattr(snapshots_module, "DISK_FULL_SECONDS", 0.0)
    with opened(tmp_path / "d") as directory:
        member = Member(directory)
        yield member
        assert member.snapshots.stop(10)
        assert member.deaths == []


@pytest.mark.system
def test_log_is_truncated_automatically_except_for_a_tail(member: Member) -> None:
    for last_index in range(10, 400, 10):
        member.grow(last_index)
        member.run_until(lambda: not member.snapshots._is_due())
    member.run_until(lambda: member.first_index == 351)
    assert member.taken == [360, 320]
    assert member.directory.log.last_index() == 390


def drop_twice(member: Member, monkeypatch: pytest.MonkeyPatch) -> None:
    """Truncate a log that is costly to rewrite twice in a row, as on a large machine."""
    monkeypatch.setattr(snapshots_module, "CHEAP_RECLAIM_BYTES", 0)
    monkeypatch.setattr(snapshots_module, "RECLAIM_SECONDS", 3600.0)
    monkeypatch.setattr(member.directory.log, "_rocks_sizes", rocks.LARGE)
    for last_index, is_postponed in ((40, False), (80, True)):
        member.grow(last_index)
        member.directory.log.flush()
        member.snapshots._compact()
        assert member.first_index == last_index - 9
        assert member.directory.log.has_reclaimable_entries() == is_postponed


@pytest.mark.costly
@pytest.mark.parametrize("cause", ["writes end", "low space", "many tables", "compaction"])
def test_dropped_entries_wait_for_the_next_ones_only_while_that_pays(
    member: Member, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:
    drop_twice(member, monkeypatch)
    log = member.directory.log
    if cause == "writes end":
        monkeypatch.setattr(snapshots_module, "RECLAIM_SECONDS", 0.0)
    elif cause == "low space":
        monkeypatch.setattr(rocks_log, "MIN_LOG_BYTES", 1)
        monkeypatch.setattr(member.directory, "spare_bytes", lambda: 0)
    elif cause == "many tables":
        for last_index in range(81, 81 + rocks.LARGE.log_postponed_tables):
            member.grow(last_index)
            log.flush()
    else:
        member.snapshots.shorten_log()
        assert not log.has_reclaimable_entries()
    member.run_until(lambda: not log.has_reclaimable_entries())


def test_postponed_reclaim_waits_while_another_process_fills_the_disk(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A compaction that runs out of space would stop the node."""
    drop_twice(member, monkeypatch)
    monkeypatch.setattr(snapshots_module, "RECLAIM_SECONDS", 0.0)
    assert member.snapshots._is_reclaim_due()
    free_bytes = member.directory.disk.flush_reserve_bytes
    monkeypatch.setattr(member.directory, "free_bytes", lambda: free_bytes)
    assert not member.snapshots._is_reclaim_due()


def test_entries_dropped_before_a_restart_are_reclaimed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with opened(tmp_path / "d") as directory:
        drop_twice(Member(directory), monkeypatch)
    with opened(tmp_path / "d") as directory:
        assert directory.log.has_reclaimable_entries()
        member = Member(directory)
        member.run_until(lambda: not directory.log.has_reclaimable_entries())
        assert member.snapshots.stop(10)


def test_byte_threshold_counts_only_applied_entries(member: Member) -> None:
    member.grow(10)
    member.directory.log.sizes.appended(11, 11, 1 << 20)
    assert not member.snapshots._is_due()
    member.raft.last_applied = 11
    member.run_until(lambda: member.taken == [10])


def test_log_too_large_for_the_disk_skips_the_pause_between_snapshots(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The pause can last 30 s on a busy machine, in which a small disk fills up."""
    monkeypatch.setattr(snapshots_module, "MAX_REST_SECONDS", 3600.0)
    monkeypatch.setattr(snapshots_module, "TIME_SHARE", 1e-9)
    member.grow(40)
    member.run_until(lambda: bool(member.snapshots._paused_until))
    member.grow(80)
    assert not member.snapshots._is_due()
    monkeypatch.setattr(member.directory, "free_bytes", lambda: 16 << 20)
    member.directory.log.sizes.appended(81, 81, 5 << 20)
    member.raft.last_applied = 81
    assert member.snapshots._is_due()


def test_log_limit_is_based_on_the_space_above_the_reserve(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    member.snapshots._configured_thresholds = Thresholds(10**6, 64 << 20)
    free_bytes = member.directory.reserve_bytes() + (80 << 20)
    monkeypatch.setattr(member.directory, "free_bytes", lambda: free_bytes)
    assert member.snapshots._thresholds.size_bytes == 10 << 20


def test_with_low_disk_space_the_log_is_truncated_without_keeping_a_snapshot(
    member: Member, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A snapshot would pin all tables that compactions replace."""
    member.grow(40)
    member.run_until(lambda: member.taken == [40])
    monkeypatch.setattr(member.directory, "is_short_of_space", lambda: True)
    member.snapshots.retain_log("node2", 40)  # node2 is about to receive it
    member.grow(80)
    member.run_until(lambda: member.first_index == 41)
    assert member.taken == [80, 40]
    member.snapshots.release_log("node2")
    member.grow(120)
    member.run_until(lambda: member.first_index == 111 and not member.taken)
    newest = member.snapshots.newest
    assert newest is not None
    assert newest.last_included_index == 120

    def copy() -> None:
        shutil.copytree(member.directory.path, tmp_path / "copy")

    member.snapshots.run_exclusive(copy)
    with opened(tmp_path / "copy") as after_a_crash:
        assert StateMachine(after_a_crash.state).applied_index == 120
    with member.snapshots.take() as held:  # one is still created on demand
        assert held.snapshot.metadata == newest


def test_entries_applied_during_a_flush_are_not_recorded_as_durable(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The log would drop them, and a crash would lose them from the state."""
    member.grow(30)
    flush = member.directory.state.flush

    def flush_while_entries_are_applied() -> None:
        flush()
        member.grow(60)

    monkeypatch.setattr(member.directory.state, "flush", flush_while_entries_are_applied)
    member.snapshots.shorten_log()
    assert member.snapshots.newest.last_included_index == 30
    assert member.first_index <= 31


def test_removed_member_takes_no_snapshot(member: Member) -> None:
    """After a restart, only its log shows that it was a member."""
    member.raft.is_removed = True
    member.grow(60)
    assert not member.snapshots._is_due()
    member.raft.is_removed = False
    assert member.snapshots._is_due()


def test_retained_log_is_dropped_only_after_its_release(member: Member) -> None:
    member.grow(50)
    member.run_until(lambda: member.first_index == 41)
    member.snapshots.retain_log("slow", 45)
    for last_index in (100, 150, 200):
        member.grow(last_index)
        member.run_until(lambda: member.taken[0] == member.raft.last_applied)
        member.snapshots.take().release()  # that one is recorded by now
        member.snapshots._drop_prefix(at_least=1)
        assert member.first_index == 46
    member.snapshots.retain_log("slow", 60)
    member.run_until(lambda: member.first_index == 61)
    member.snapshots.release_log("slow")
    member.run_until(lambda: member.first_index == 191)


def test_taken_snapshot_is_held_until_released(member: Member) -> None:
    member.grow(5)
    held = member.snapshots.take()
    assert held.snapshot.metadata.last_included_index == 5
    assert member.snapshots.newest.last_included_index == 5
    with member.snapshots.take() as again:  # nothing has changed, so it is reused
        assert again.snapshot == held.snapshot
    for last_index in (6, 7, 8):
        member.grow(last_index)
        member.snapshots.take().release()
    assert member.taken == [8, 7, 5]
    held.snapshot.verify()
    held.release()
    held.release()
    member.grow(9)
    member.snapshots.take().release()
    assert member.taken == [9, 8]


def test_find_returns_the_snapshot_and_discards_one_with_a_corrupt_manifest(member: Member) -> None:
    member.grow(5)
    with member.snapshots.take() as held:
        metadata = held.snapshot.metadata
    located = member.snapshots.find(metadata)
    assert located is not None
    located.release()
    (located.snapshot.path / "manifest.json").write_bytes(b"{}")
    assert member.snapshots.find(metadata) is None
    assert member.taken == []
    assert member.snapshots.find(metadata) is None


def test_full_disk_is_logged_once_and_retried(
    member: Member, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.WARNING)
    attempts = 0

    def full() -> None:
        nonlocal attempts
        attempts += 1
        raise DiskFullError("d: no space left on the disk")

    member.grow(50)
    with monkeypatch.context() as patch:
        patch.setattr(member.directory, "create_snapshot", full)
        member.run_until(lambda: attempts >= 3)
        assert member.first_index == 1
    assert [record.getMessage() for record in caplog.records] == [
        "cannot take a snapshot, so the log grows: d: no space left on the disk"
    ]
    member.run_until(lambda: member.taken == [50])


def test_no_snapshot_is_started_on_an_almost_full_disk(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    member.grow(5)
    monkeypatch.setattr(member.directory, "free_bytes", lambda: 1 << 20)
    with pytest.raises(DiskFullError, match="almost no space"):
        member.snapshots.take()


def test_truncation_of_the_log_waits_for_the_space_of_its_flush(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    member.grow(50)
    member.snapshots.take().release()
    checks = []
    with monkeypatch.context() as patch:
        patch.setattr(member.directory, "free_bytes", lambda: 0)
        patch.setattr(member.snapshots, "limit_replay", lambda: checks.append(None))
        member.run_until(lambda: len(checks) >= 2)
        assert member.first_index == 1
    member.run_until(lambda: member.first_index == 41)


def test_small_disk_needs_less_free_space_for_a_snapshot(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As long as writes are accepted, the log must be truncated too."""
    member.grow(5)
    member.directory.disk._scale, member.directory.disk._is_large = 1 / 4, False
    monkeypatch.setattr(member.directory, "free_bytes", lambda: 9 << 20)
    assert member.directory.disk.reserve_bytes() == 8 << 20
    member.snapshots.take().release()
    assert member.taken == [5]


@pytest.mark.system
def test_member_that_only_receives_snapshots_keeps_two(member: Member, tmp_path: Path) -> None:
    member.grow(5)
    with opened(tmp_path / "other") as other:
        for number in range(1, 5):
            grow(other, 30 * number)
            received = copied(other.create_snapshot(), member.directory)
            replaced = member.directory.state.path
            member.directory.switch(member.directory.prepare(received))
            member.directory.log.sync()
            member.snapshots.on_installed(number)
            member.snapshots.on_synced(number)
            run_until(lambda path=replaced: not (path.exists() or len(member.taken) > 2))
    assert member.taken == [120, 90]


def test_full_disk_after_an_installation_is_fatal_with_its_error_type(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node uses the type to wait for space and restart."""

    def full() -> None:
        raise DiskFullError("d: no space left on the disk")

    with monkeypatch.context() as patch:
        patch.setattr(member.directory.log, "reclaim", full)
        member.snapshots.on_installed(1)
        member.snapshots.on_synced(1)
        run_until(lambda: member.deaths, 60)
    (death,) = member.deaths
    assert isinstance(death, DiskFullError)
    member.deaths.clear()


def test_replaced_state_is_deleted_only_after_the_switch_is_durable(
    member: Member, tmp_path: Path
) -> None:
    """The scrub continues with the new state."""
    with opened(tmp_path / "other") as other:
        grow(other, 30)
        snapshot = other.create_snapshot()
    member.grow(5)
    replaced = member.directory.state.path
    received = copied(snapshot, member.directory)
    member.directory.switch(member.directory.prepare(received))
    member.snapshots.on_installed(7)
    member.snapshots.on_synced(6)
    assert member.snapshots._installed_by == 7  # no cleanup has started
    for _ in range(3):
        member.snapshots.scrub()
    assert replaced.exists()
    member.directory.log.sync()
    member.snapshots.on_synced(8)
    run_until(lambda: not replaced.exists(), 60)
    for _ in range(3):
        member.snapshots.scrub()
    assert member.snapshots.newest.last_included_index == 30
    assert member.first_index == 31


def test_a_snapshot_is_installed_in_one_write_with_its_term(tmp_path: Path) -> None:
    """A directory whose log is ahead of its term would not open after a crash."""
    with opened(tmp_path / "other") as other:
        grow(other, 30)
        snapshot = other.create_snapshot()
    with opened(tmp_path / "d") as directory:
        directory.set_cluster_id("c")
        node, ready = MagicMock(), MagicMock(hard_state=HardState(1))
        node._deps.directory = directory
        node._deps.receptions.take.return_value = directory.prepare(copied(snapshot, directory))
        Node.install(node, ready)
    with opened(tmp_path / "d") as directory:
        assert (directory.log.last_index(), directory.log.hard_state()) == (30, HardState(1))


def test_second_switch_keeps_the_state_that_a_crash_would_restore(
    member: Member, tmp_path: Path
) -> None:
    """It happens after the first is durable, but before its cleanup."""
    member.grow(5)
    with opened(tmp_path / "other") as other:
        grow(other, 30)
        first = copied(other.create_snapshot(), member.directory)
        grow(other, 60)
        second = copied(other.create_snapshot(), member.directory)
    installations = [member.directory.prepare(snapshot) for snapshot in (first, second)]
    replaced = member.directory.state.path
    member.directory.switch(installations[0])
    member.snapshots.on_installed(1)
    member.directory.log.sync()
    member.snapshots.on_synced(1)
    member.directory.switch(installations[1])
    member.snapshots.on_installed(2)
    run_until(lambda: not replaced.exists(), 60)
    member.snapshots.run_exclusive(lambda: None)  # wait for the cleanup
    assert installations[0].state.path.exists()
    assert installations[0].state.get(b"mapplied")


def test_no_file_operation_starts_after_stop(tmp_path: Path) -> None:
    with opened(tmp_path / "d") as directory:
        member = Member(directory)
        member.grow(5)
        assert member.snapshots.stop(1)
        for call in (member.snapshots.take, member.snapshots.scrub):
            with pytest.raises(Stopping):
                call()


def test_creating_a_snapshot_does_not_block_the_hub(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    member.grow(5)
    create = member.directory.create_snapshot
    started = gevent.get_hub().loop.async_()
    proceed: list[bool] = []
    beats = 0

    def slow() -> object:
        started.send()
        while not proceed:
            pass  # spins in its own thread, which still releases the GIL regularly
        return create()

    monkeypatch.setattr(member.directory, "create_snapshot", slow)
    taking = gevent.spawn(member.snapshots.take)
    gevent.get_hub().wait(started)
    for _ in range(5):
        gevent.sleep(0.001)
        beats += 1
    assert not taking.ready()
    proceed.append(True)
    taking.get(timeout=20).release()
    started.close()
    assert beats == 5


def test_the_state_is_flushed_before_its_replay_would_take_long(member: Member) -> None:
    tables = member.directory.state.table_bytes
    for last_index in 5, 10:
        before = tables()
        member.grow(last_index)
        member.apply_seconds += MAX_REPLAY_SECONDS / 2
        member.snapshots.limit_replay()
        assert tables() == before
        member.apply_seconds += MAX_REPLAY_SECONDS / 2
        member.run_until(lambda before=before: tables() > before)
    assert member.taken == []
