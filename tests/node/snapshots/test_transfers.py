"""Snapshot transfers between two real disks, with a fake transport and Raft core.

Every failure on either side must leave the old state or the new one.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import cast

import gevent
import pytest
from gevent.event import Event

from anchor.fsm import StateMachine
from anchor.node.events import Events
from anchor.node.snapshots import sending, snapshots
from anchor.node.snapshots.receiving import SnapshotInbox
from anchor.node.snapshots.sending import (
    BUSY_PAUSE_FACTOR,
    MAX_BUSY_PAUSE_SECONDS,
    RateLimiter,
    SenderHost,
    SnapshotSender,
)
from anchor.node.snapshots.snapshots import SnapshotManager, Thresholds
from anchor.raft import HardState, InstallSnapshot, Raft, Role
from anchor.storage import (
    DataDirectory,
    DiskFullError,
    Installation,
    RocksState,
    Snapshot,
    SnapshotStaging,
    StorageError,
)
from anchor.transport import (
    SnapshotManifest,
    SnapshotPosition,
    SnapshotRejected,
    SnapshotSource,
    Transport,
    Unreachable,
)
from tests.support.storage.builders import configuration, opened
from tests.support.storage.snapshots import CrashRecorder, grow, join
from tests.support.waiting import run_until

CHUNK_BYTES = 4000


@dataclass
class FakeProgress:
    """The leader's view of a member's progress."""

    match_index: int = 0


@dataclass
class FakeRaft:
    """The Raft core of a leader."""

    id: str = "node1"
    role: Role = Role.LEADER
    term: int = 1
    last_applied: int = 0
    last_log_index: int = 0
    configuration: object = field(default_factory=configuration)
    progress: dict[str, FakeProgress] = field(default_factory=dict)
    reports: list[tuple[str, bool]] = field(default_factory=list)

    def snapshot_sent(self, member_id: str, success: bool) -> None:  # noqa: FBT001 - as the core's
        """Record the result."""
        self.reports.append((member_id, success))


class FakeTransport:
    """A transport for snapshots. ``on_chunk`` can alter a chunk or raise an error."""

    def __init__(self) -> None:
        self.receivers: dict[str, SnapshotInbox] = {}
        self.on_chunk: Callable[[int, bytes], bytes] = lambda _number, content: content
        self.on_message: Callable[[InstallSnapshot], None] = lambda _message: None
        self.disconnected: set[str] = set()
        self.congested: set[str] = set()
        self.chunks = 0

    def is_congested(self, member_id: str) -> bool:
        return member_id in self.congested

    def connected(self, member_id: str) -> bool:
        return member_id not in self.disconnected

    def send_snapshot(self, message: InstallSnapshot, source: SnapshotSource) -> None:
        """Send the missing bytes, then the message."""
        manifest = source.manifest
        sink = self.receivers[message.recipient].receive(message, manifest)
        position = manifest.normalize(sink.position)
        while not manifest.is_complete(position):
            left = manifest.files[position.file].size_bytes - position.offset
            content = source.read(position, min(left, CHUNK_BYTES))
            self.chunks += 1
            sink.write(position, self.on_chunk(self.chunks, content))
            position = manifest.normalize(
                SnapshotPosition(position.file, position.offset + len(content))
            )
        sink.finish()
        self.on_message(message)


class Leader:
    """A leader with a snapshot of entry 30 and a log from 21 to 40."""

    def __init__(self, directory: DataDirectory) -> None:
        self.directory = directory
        self.raft = FakeRaft()
        self.transport = FakeTransport()
        self.deaths: list[str] = []
        self.wakes = 0
        self.loop = self
        self.events = Events()
        self.snapshots = SnapshotManager(
            directory,
            cast("Raft", self.raft),
            Thresholds(400, 1 << 30),
            self.events,
            die=self.stop_on_error,
        )
        self.sender = SnapshotSender(
            cast("Transport", self.transport), self.snapshots, cast("SenderHost", self), 0
        )
        grow(directory, 30)
        self.applied(30)
        self.snapshots.take().release()
        grow(directory, 40)
        self.applied(40)

    def applied(self, index: int) -> None:
        """Set the core's applied and last index."""
        self.raft.last_applied = self.raft.last_log_index = index

    def wake(self) -> None:
        self.wakes += 1

    def is_busy(self) -> bool:
        return False

    def stop_on_error(self, error: Exception) -> None:
        self.deaths.append(str(error))

    def message(self, recipient: str = "node2") -> InstallSnapshot:
        """Return the message that the core would send now."""
        self.raft.progress.setdefault(recipient, FakeProgress())
        newest = self.snapshots.newest
        assert newest is not None
        return InstallSnapshot(self.raft.term, "node1", recipient, newest, 1)

    def send(self, recipient: str = "node2", reports: int = 1) -> list[tuple[str, bool]]:
        """Start a transfer; return the core's reports once there are this many."""
        self.sender.send(self.message(recipient))
        return self.await_reports(reports)

    def await_reports(self, count: int) -> list[tuple[str, bool]]:
        """Wait until the core has received this many reports."""
        run_until(lambda: len(self.raft.reports) >= count, 60)
        return self.raft.reports

    def settle(self) -> None:
        """Wait until no transfer is running."""
        run_until(lambda: not self.sender._greenlets, 60)


@pytest.fixture
def leader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Leader]:
    """Yield a leader with short timeouts."""
    for name in ("POLL_SECONDS", "MIN_BACKOFF_SECONDS", "MAX_BACKOFF_SECONDS"):
        monkeypatch.setattr(sending, name, 0.001)
    monkeypatch.setattr(sending, "CATCH_UP_TIMEOUT_SECONDS", 0.05)
    with opened(tmp_path / "leader") as directory:
        leader = Leader(directory)
        yield leader
        leader.sender.stop()
        assert leader.snapshots.stop(10)


@pytest.fixture
def follower(tmp_path: Path, leader: Leader) -> Iterator[Follower]:
    """Yield an empty node that the leader can reach."""
    with opened(tmp_path / "follower") as directory:
        join(directory)
        yield Follower(directory, leader.transport, "node2")


class Follower:
    """A node that receives snapshots."""

    def __init__(self, directory: DataDirectory, wire: FakeTransport, member_id: str) -> None:
        self.directory = directory
        self.inbox = SnapshotInbox(directory)
        wire.receivers[member_id] = self.inbox

    def install(self, message: InstallSnapshot) -> None:
        """Install the snapshot as the core and the node would."""
        hard_state = HardState(message.term, None)
        self.directory.switch(self.inbox.take(message.snapshot), hard_state)
        self.directory.log.sync()
        self.directory.switch_is_durable()
        self.directory.retire()

    @property
    def applied_index(self) -> int:
        """The applied index of its state."""
        return StateMachine(self.directory.state).applied_index


def test_member_receives_the_state_and_the_log_is_retained_until_it_catches_up(
    leader: Leader, follower: Follower, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sending, "CATCH_UP_TIMEOUT_SECONDS", 600)
    leader.transport.on_message = follower.install
    assert leader.send() == [("node2", True)]
    assert follower.applied_index == 30
    assert (follower.directory.log.first_index(), follower.directory.log.last_index()) == (31, 30)
    assert leader.snapshots._retained_after == {"node2": 30}
    leader.raft.progress["node2"].match_index = 40
    leader.settle()
    assert leader.snapshots._retained_after == {}
    assert leader.wakes == 1


def test_log_is_released_for_a_member_without_progress(leader: Leader, follower: Follower) -> None:
    leader.transport.on_message = follower.install
    leader.send()
    leader.settle()
    assert leader.snapshots._retained_after == {}


def chunks_to_send(leader: Leader) -> int:
    """Return the number of chunks in the newest snapshot."""
    with leader.snapshots.find(leader.message().snapshot) as held:  # type: ignore[union-attr]
        return sum(-(-f.size_bytes // CHUNK_BYTES) for f in held.snapshot.manifest.files)


def test_broken_stream_resumes_without_resending(leader: Leader, follower: Follower) -> None:
    breaks, chunks = 0, chunks_to_send(leader)

    def break_often(number: int, content: bytes) -> bytes:
        nonlocal breaks
        if number % 2:
            breaks += 1
            raise Unreachable("the stream broke")
        return content

    leader.transport.on_chunk = break_often
    leader.transport.on_message = follower.install
    for attempt in range(1, 100):
        if leader.send(reports=attempt)[-1][1]:
            break
    assert follower.applied_index == 30
    assert leader.transport.chunks == chunks + breaks
    assert breaks >= chunks


def test_same_snapshot_resumes_when_the_member_reconnects(
    leader: Leader, follower: Follower
) -> None:
    """Restarting with the newest snapshot would never finish on a slow link."""
    chunks = chunks_to_send(leader)

    def disconnect_once(number: int, content: bytes) -> bytes:
        if number == 3:
            leader.transport.disconnected.add("node2")
            gevent.spawn(reconnect)
            raise Unreachable("the link is cut")
        return content

    def reconnect() -> None:
        leader.applied(40)
        leader.snapshots.take().release()
        leader.transport.disconnected.clear()

    leader.transport.on_chunk = disconnect_once
    leader.transport.on_message = follower.install
    assert leader.send() == [("node2", True)]
    assert follower.applied_index == 30
    assert leader.transport.chunks == chunks + 1
    assert leader.message().snapshot.last_included_index == 40


def test_transfer_fails_if_the_member_does_not_reconnect(
    leader: Leader, follower: Follower, monkeypatch: pytest.MonkeyPatch
) -> None:
    del follower
    monkeypatch.setattr(sending, "RECONNECT_TIMEOUT_SECONDS", 0.01)

    def disconnect(number: int, content: bytes) -> bytes:
        if number == 3:
            leader.transport.disconnected.add("node2")
            raise Unreachable("the link is cut")
        return content

    leader.transport.on_chunk = disconnect
    assert leader.send() == [("node2", False)]
    assert leader.snapshots._retained_after == {}


def test_log_is_retained_while_the_link_is_congested(leader: Leader, follower: Follower) -> None:
    leader.transport.on_message = follower.install
    leader.transport.congested.add("node2")
    leader.send()
    gevent.sleep(3 * sending.CATCH_UP_TIMEOUT_SECONDS)  # longer than it gets without congestion
    assert leader.snapshots._retained_after == {"node2": 30}
    leader.transport.congested.clear()
    leader.settle()
    assert leader.snapshots._retained_after == {}


def test_retained_log_is_limited_to_the_size_of_the_state(leader: Leader) -> None:
    kept_bytes = leader.directory.log.sizes.bytes_after(30)
    leader.snapshots._configured_thresholds = Thresholds(400, 1)
    leader.snapshots.retain_log("node2", 30)
    leader.snapshots.limit_retained_log("node2", kept_bytes)
    assert leader.snapshots._retained_after == {"node2": 30}
    leader.snapshots.limit_retained_log("node2", kept_bytes - 1)
    assert leader.snapshots._retained_after == {}
    leader.snapshots.limit_retained_log("node2", 0)


def test_file_corrupted_in_transit_is_rejected_and_sent_again(
    leader: Leader, follower: Follower, caplog: pytest.LogCaptureFixture
) -> None:

    def flip(number: int, content: bytes) -> bytes:
        return content[:-1] + bytes([content[-1] ^ 1]) if number == 1 else content

    leader.transport.on_chunk = flip
    leader.transport.on_message = follower.install
    assert leader.send() == [("node2", False)]
    assert "was corrupted in transit" in caplog.text
    assert follower.applied_index == 0
    assert leader.send(reports=2)[-1] == ("node2", True)
    assert follower.applied_index == 30
    assert leader.deaths == []
    assert (leader.snapshots.failed, leader.snapshots.sent) == ({"node2": 1}, {"node2": 1})


def test_leader_with_a_corrupt_table_stops(leader: Leader, follower: Follower) -> None:
    """Its live state shares that table."""
    with leader.snapshots.take() as held:
        file = next(f for f in held.snapshot.manifest.files if f.name.endswith(".sst"))
        path = held.snapshot.file_path(file)
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.write_bytes(content)
    leader.sender.send(leader.message())
    leader.settle()
    assert follower.applied_index == 0
    (message,) = leader.deaths
    assert file.name in message


def snapshot_of_damaged_state(leader: Leader, pattern: str) -> None:
    """Take a snapshot of a file that was damaged before it was first hashed."""
    state = leader.directory.state
    state._start_separating()
    grow(leader.directory, 50)
    leader.applied(50)
    state.write({b"z%03d" % n: os.urandom(500 if n else 50_000) for n in range(200)})
    state.flush()
    path = max(state.path.glob(pattern))
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.write_bytes(content)
    leader.snapshots.take().release()


@pytest.mark.costly
@pytest.mark.parametrize("is_copying", [False, True])
@pytest.mark.parametrize("pattern", ["*.sst", "*.blob"])
def test_damage_from_before_the_snapshot_stops_only_the_leader(
    leader, follower, caplog, pattern, is_copying
):
    leader.directory._linker.is_copying = is_copying
    snapshot_of_damaged_state(leader, pattern)
    leader.transport.on_message = follower.install
    leader.sender.send(leader.message())
    run_until(lambda: leader.deaths or follower.applied_index, 60)
    assert follower.applied_index == 0
    assert not list(follower.directory.snapshots.path.iterdir())
    assert "the snapshot of node1 is damaged" in caplog.text
    assert str(leader.directory.path) in leader.deaths[0]


def test_leader_whose_state_no_longer_has_the_damage_sends_a_new_snapshot(leader, follower):
    snapshot_of_damaged_state(leader, "*.blob")
    leader.directory.state.write({b"z000": None})
    leader.transport.on_message = follower.install
    assert leader.send() == [("node2", False)]
    assert leader.send(reports=2)[-1] == ("node2", True)
    assert (follower.applied_index, leader.deaths) == (50, [])


def test_corruption_only_in_the_snapshot_leads_to_a_new_snapshot(
    leader: Leader, follower: Follower
) -> None:
    newest = leader.message().snapshot
    found = leader.snapshots.find(newest)
    assert found is not None
    found.release()
    path = next(found.snapshot.path.glob("state/MANIFEST*"))
    path.write_bytes(path.read_bytes()[:-1] + b"#")
    leader.transport.on_message = follower.install
    assert leader.send() == [("node2", False)]
    assert leader.snapshots.find(newest) is None
    assert leader.send(reports=2)[-1] == ("node2", False)  # there is another one by now
    assert leader.send(reports=3)[-1] == ("node2", True)
    assert follower.applied_index == 40
    assert leader.deaths == []


def test_old_snapshot_is_renewed_before_sending(leader: Leader, follower: Follower) -> None:
    grow(leader.directory, 200)
    leader.applied(200)
    leader.transport.on_message = follower.install
    assert leader.send() == [("node2", False)]
    assert leader.send(reports=2)[-1] == ("node2", True)
    assert follower.applied_index == 200


def test_with_low_disk_space_a_new_snapshot_is_kept_until_the_core_requests_it(
    leader: Leader, follower: Follower, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise it would be deleted and created again forever."""
    monkeypatch.setattr(leader.directory, "is_short_of_space", lambda: True)
    monkeypatch.setattr(snapshots, "CHECK_SECONDS", 0.001)
    leader.transport.on_message = follower.install
    leader.directory.snapshots.remove_old(keep=0)
    assert leader.send() == [("node2", False)]  # there is another one now, of entry 40
    runner = gevent.spawn(leader.snapshots.run)
    leader.settle()
    gevent.sleep(0.05)  # many polls
    runner.kill()
    assert leader.directory.snapshots.has_any()
    assert leader.send(reports=2)[-1] == ("node2", True)


def test_received_snapshot_is_held_until_its_state_is_prepared(
    leader: Leader, follower: Follower, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With low disk space, snapshots can be deleted at any time."""
    prepare = DataDirectory.prepare

    def removing_all(directory: DataDirectory, snapshot: Snapshot) -> Installation:
        directory.snapshots.remove_old(keep=0)
        return prepare(directory, snapshot)

    monkeypatch.setattr(DataDirectory, "prepare", removing_all)
    leader.transport.on_message = follower.install
    assert leader.send() == [("node2", True)]
    follower.directory.snapshots.remove_old(keep=0)
    assert not follower.directory.snapshots.has_any()


def test_nothing_is_read_or_retained_for_a_disconnected_member(
    leader: Leader, follower: Follower
) -> None:
    leader.transport.disconnected.add("node2")
    leader.transport.on_message = follower.install
    leader.sender.send(leader.message())
    gevent.sleep(0.05)
    assert leader.snapshots._retained_after == {}
    assert leader.raft.reports == []
    leader.transport.disconnected.clear()
    assert leader.await_reports(1) == [("node2", True)]


@pytest.mark.system
def test_slow_links_do_not_delay_other_transfers(
    leader: Leader, tmp_path: Path, follower: Follower
) -> None:
    del follower
    all_started = Event()

    def wait_for_the_others(number: int, content: bytes) -> bytes:
        if number == 4:
            all_started.set()
        all_started.wait()
        return content

    leader.transport.on_chunk = wait_for_the_others
    with opened(tmp_path / "a") as a, opened(tmp_path / "b") as b, opened(tmp_path / "c") as c:
        for member_id, directory in (("a", a), ("b", b), ("c", c)):
            join(directory)
            Follower(directory, leader.transport, member_id)
        for member_id in ("a", "b", "c", "node2"):
            leader.sender.send(leader.message(member_id))
        reports = leader.await_reports(4)
        assert sorted(reports) == [(i, True) for i in ("a", "b", "c", "node2")]
        for receiver in leader.transport.receivers.values():
            receiver.discard()


def test_concurrent_chunk_reads_are_limited(
    leader: Leader, monkeypatch: pytest.MonkeyPatch
) -> None:
    reading: list[None] = []
    counts: list[int] = []
    pair = threading.Barrier(2)

    def read(_source: object, _file: int, _offset: int, size_bytes: int) -> bytes:
        reading.append(None)
        pair.wait(60)  # in a native thread
        time.sleep(0.005)  # A third read would begin now.
        counts.append(len(reading))
        pair.wait(60)
        reading.pop()
        return bytes(size_bytes)

    monkeypatch.setattr(sending.OutgoingSnapshot, "_read", read)
    limiter = RateLimiter(0, lambda: False)
    with leader.snapshots.take() as held:
        sources = [sending.OutgoingSnapshot(held.snapshot, limiter, lambda: None) for _ in range(6)]
    readers = [gevent.spawn(source.read, SnapshotPosition(), 10) for source in sources]
    gevent.joinall(readers, raise_error=True)
    assert max(counts) == 2


def test_transfer_stops_without_a_report_when_leadership_is_lost(
    leader: Leader, follower: Follower
) -> None:

    def lose(number: int, content: bytes) -> bytes:
        if number == 2:
            leader.raft.role = Role.FOLLOWER
        return content

    leader.transport.on_chunk = lose
    leader.sender.send(leader.message())
    leader.settle()
    assert leader.transport.chunks == 2
    assert leader.raft.reports == []
    assert follower.applied_index == 0


def test_newer_request_replaces_a_running_transfer(leader: Leader, follower: Follower) -> None:

    def request_again(number: int, content: bytes) -> bytes:
        if number == 2:
            leader.raft.term = 2
            leader.sender.send(leader.message())
        return content

    leader.transport.on_chunk = request_again
    leader.transport.on_message = follower.install
    assert leader.send() == [("node2", True)]
    assert follower.directory.log.hard_state() == HardState(2, None)


def test_rate_limit_applies_to_all_transfers_together(monkeypatch: pytest.MonkeyPatch) -> None:
    slept: list[float] = []
    now = 100.0
    monkeypatch.setattr("anchor.node.snapshots.sending.time.monotonic", lambda: now)
    monkeypatch.setattr("anchor.node.snapshots.sending.gevent.sleep", slept.append)
    limiter = RateLimiter(1000, lambda: False)
    for _ in range(3):
        limiter.wait(500)
    assert slept == [0.5, 1.0]
    RateLimiter(0, lambda: False).wait(1 << 40)
    assert len(slept) == 2


def test_transfer_pauses_only_while_client_writes_are_pending(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    slept: list[float] = []
    now = 100.0
    monkeypatch.setattr("anchor.node.snapshots.sending.time.monotonic", lambda: now)
    monkeypatch.setattr("anchor.node.snapshots.sending.gevent.sleep", slept.append)
    busy = True
    limiter = RateLimiter(0, lambda: busy)
    limiter.wait(1 << 20)
    now += 0.01
    limiter.wait(1 << 20)
    assert slept == [MAX_BUSY_PAUSE_SECONDS, pytest.approx(0.01 * BUSY_PAUSE_FACTOR)]
    busy = False
    now += 0.01
    limiter.wait(1 << 20)
    assert len(slept) == 2


# --------------------------------------------------------------------- the receiving side


def test_snapshot_that_does_not_fit_is_rejected_before_any_chunk(
    leader: Leader,
    follower: Follower,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    reserve_bytes = follower.directory.disk.reserve_bytes()
    monkeypatch.setattr(follower.directory, "free_bytes", lambda: reserve_bytes)
    assert leader.send() == [("node2", False)]
    assert "only 0 are available" in caplog.text
    assert leader.transport.chunks == 0


def test_disk_full_during_a_transfer_keeps_the_old_state_and_allows_a_retry(
    leader: Leader, follower: Follower, monkeypatch: pytest.MonkeyPatch
) -> None:
    write = SnapshotStaging.write

    def fill_up(staging: SnapshotStaging, content: bytes) -> None:
        if leader.transport.chunks == 3:
            raise DiskFullError("no space left on the disk")
        write(staging, content)

    leader.transport.on_message = follower.install
    with monkeypatch.context() as patch:
        patch.setattr(SnapshotStaging, "write", fill_up)
        assert leader.send() == [("node2", False)]
    assert not follower.directory.snapshots.receiving_path().exists()
    assert follower.applied_index == 0
    assert leader.send(reports=2)[-1] == ("node2", True)
    assert follower.applied_index == 30


def test_transfer_aborts_when_another_process_fills_the_disk(
    leader: Leader, follower: Follower, monkeypatch: pytest.MonkeyPatch
) -> None:
    free = [1 << 40]

    def fill_up(number: int, content: bytes) -> bytes:
        if number == 3:
            free[0] = follower.directory.disk.reserve_bytes() // 2 - 1
        return content

    monkeypatch.setattr("anchor.node.snapshots.receiving.SPACE_CHECK_BYTES", 1)
    monkeypatch.setattr(follower.directory, "free_bytes", lambda: free[0])
    leader.transport.on_chunk = fill_up
    leader.transport.on_message = follower.install
    assert leader.send() == [("node2", False)]
    assert leader.transport.chunks == 3
    assert not follower.directory.snapshots.receiving_path().exists()
    assert follower.applied_index == 0
    free[0] = 1 << 40
    leader.transport.on_chunk = lambda _number, content: content
    assert leader.send(reports=2)[-1] == ("node2", True)


def test_resumed_transfer_needs_space_for_the_missing_bytes(
    leader: Leader, follower: Follower, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sending, "RECONNECT_TIMEOUT_SECONDS", 0.0)
    free = [1 << 40]

    def break_off(number: int, content: bytes) -> bytes:
        if number == 3:
            raise Unreachable("the wire broke")
        return content

    monkeypatch.setattr(follower.directory, "free_bytes", lambda: free[0])
    leader.transport.on_chunk = break_off
    assert leader.send() == [("node2", False)]
    assert follower.directory.snapshots.receiving_path().exists()
    free[0] = follower.directory.disk.reserve_bytes() + 1
    assert leader.send(reports=2)[-1] == ("node2", False)
    assert leader.transport.chunks == 3
    assert not follower.directory.snapshots.receiving_path().exists()


def test_old_snapshots_are_deleted_to_fit_an_incoming_one(
    leader: Leader, follower: Follower, monkeypatch: pytest.MonkeyPatch
) -> None:
    removed: list[int] = []

    def free_bytes() -> int:
        return 1 << 40 if removed else 0

    monkeypatch.setattr(follower.directory, "free_bytes", free_bytes)
    monkeypatch.setattr(follower.directory.snapshots, "prune_for_new", lambda: removed.append(1))
    leader.transport.on_message = follower.install
    assert leader.send() == [("node2", True)]


@pytest.mark.system
@pytest.mark.parametrize("damage", [lambda table: table[:-1], lambda table: table[:-1] + b"#"])
def test_corrupt_table_copy_only_discards_the_snapshot(
    leader: Leader,
    follower: Follower,
    monkeypatch: pytest.MonkeyPatch,
    damage: Callable[[bytes], bytes],
) -> None:
    """Without hard links, the state has its own copy of the table."""
    monkeypatch.setattr(leader.directory._linker, "is_copying", True)
    grow(leader.directory, 50)
    leader.applied(50)
    with leader.snapshots.take() as held:
        path = next(held.snapshot.path.rglob("*.sst"))
    path.write_bytes(damage(path.read_bytes()))
    leader.transport.on_message = follower.install
    assert leader.send() == [("node2", False)]
    assert leader.send(reports=2)[-1] == ("node2", True)  # a new one, of the state
    assert leader.deaths == []


def test_without_hard_links_space_for_the_state_copy_is_checked_up_front(
    leader: Leader, follower: Follower, monkeypatch: pytest.MonkeyPatch
) -> None:
    (sent, *_) = leader.directory.snapshots.all()
    free_bytes = sent.manifest.size_bytes * 3 // 2 + follower.directory.disk.reserve_bytes()
    monkeypatch.setattr(follower.directory, "free_bytes", lambda: free_bytes)
    monkeypatch.setattr(follower.directory._linker, "is_copying", True)
    leader.transport.on_message = follower.install
    assert leader.send() == [("node2", False)]
    assert leader.transport.chunks == 0
    monkeypatch.setattr(follower.directory._linker, "is_copying", False)
    assert leader.send(reports=2)[-1] == ("node2", True)


def test_failed_preparation_deletes_the_snapshot(
    leader: Leader, follower: Follower, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The retry needs that space."""

    def full(_directory: object, _snapshot: object) -> None:
        raise DiskFullError("no space left on the disk")

    leader.transport.on_message = follower.install
    with monkeypatch.context() as patch:
        patch.setattr(DataDirectory, "prepare", full)
        assert leader.send() == [("node2", False)]
    assert follower.directory.snapshots.all() == []
    assert leader.send(reports=2)[-1] == ("node2", True)
    assert len(follower.directory.snapshots.all()) == 1


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda m: replace(m, format_version=2), "format 2 is not supported"),
        (lambda m: replace(m, files=(replace(m.files[0], name="../x"),)), "not a file name"),
        (lambda m: replace(m, files=(m.files[0], m.files[0])), "the same name"),
    ],
)
def test_invalid_manifest_is_rejected(
    leader: Leader,
    follower: Follower,
    change: Callable[[SnapshotManifest], SnapshotManifest],
    message: str,
) -> None:
    with leader.snapshots.take() as held:
        source = sending.OutgoingSnapshot(
            held.snapshot, RateLimiter(0, lambda: False), lambda: None
        )
    with pytest.raises(SnapshotRejected, match=message):
        follower.inbox.receive(leader.message(), change(source.manifest))


@pytest.mark.system
def test_snapshot_with_wrong_metadata_is_rejected_and_deleted(
    leader: Leader, follower: Follower
) -> None:
    with leader.snapshots.take() as held:
        source = sending.OutgoingSnapshot(
            held.snapshot, RateLimiter(0, lambda: False), lambda: None
        )
        message = leader.message()
        wrong = replace(message, snapshot=replace(message.snapshot, last_included_index=99))
        with pytest.raises(SnapshotRejected, match="another index or term"):
            leader.transport.send_snapshot(wrong, source)
        source.close()
    assert follower.directory.snapshots.all() == []
    assert [p.name for p in (follower.directory.path / "state").iterdir()] == ["00000001"]


def test_snapshot_that_the_log_has_overtaken_is_deleted(leader: Leader, follower: Follower) -> None:
    leader.send()
    assert len(list((follower.directory.path / "state").iterdir())) == 2
    follower.inbox.discard_if_overtaken(29)
    assert len(list((follower.directory.path / "state").iterdir())) == 2
    assert len(follower.directory.snapshots.all()) == 1
    follower.inbox.discard_if_overtaken(30)
    assert len(list((follower.directory.path / "state").iterdir())) == 1
    assert follower.directory.snapshots.all() == []
    with pytest.raises(StorageError, match="is missing"):
        follower.inbox.take(leader.message().snapshot)


@pytest.mark.system
def test_crash_at_any_transfer_step_leaves_the_old_or_the_new_state(
    leader: Leader, follower: Follower, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The receiver's directory is copied before and after each step, and each copy is opened."""
    path, copies = follower.directory.path, tmp_path / "pictures"
    leader.transport.on_message = follower.install
    with monkeypatch.context() as patch:
        recorder = CrashRecorder(path, copies, patch)
        for name in ("write", "finish", "_finish_file"):
            recorder.watch(SnapshotStaging, name)
        recorder.watch(RocksState, "close")
        for name in ("prepare", "switch", "retire"):
            recorder.watch(DataDirectory, name)
        recorder.watch(follower.directory.log, "install")
        recorder.watch(follower.directory.log, "sync")
        assert leader.send() == [("node2", True)]
        recorder.take()
    seen = []
    for number in range(recorder.taken):
        with opened(copies / str(number)) as directory:
            machine = StateMachine(directory.state)
            seen.append((machine.applied_index, directory.log.first_index()))
            assert len(list((directory.path / "state").iterdir())) == 1
            names = {p.name for p in (directory.path / "snapshots").iterdir()}
            assert names <= {snapshot.path.name for snapshot in directory.snapshots.all()}
            if machine.applied_index:
                found = machine.get(b"k")
                assert found is not None
                assert found.value == b"30"
    assert seen == sorted(seen)
    assert set(seen) == {(0, 1), (30, 31)}
