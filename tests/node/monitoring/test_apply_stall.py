"""When a node counts as stalled, and what happens to its waiting requests then."""

from __future__ import annotations

from anchor.node.monitoring.apply_stall import MIN_STALL_SECONDS, ApplyStall
from anchor.replica.errors import CommitUnknown, Stalled, StalledWrite
from tests.support.node.replicas import Client, World, put

STEP_SECONDS = 0.125


class Follower:
    """The member n2 of a cluster that n1 leads, with a clock that the test advances."""

    def __init__(self) -> None:
        self.world = World()
        self.leader = self.world.elect("n1")
        self.replica = self.world.replicas["n2"]
        self.now = 0.0
        self.changes: list[str] = []
        self.stall = ApplyStall(self.replica, 1.0, self.changes.append, lambda: self.now)

    def wait(self, seconds: float, lag: int = 0) -> None:
        """Let time pass; the leader reports ``lag`` more committed entries than it has sent."""
        for _ in range(round(seconds / STEP_SECONDS)):
            self.now += STEP_SECONDS
            self.world.tick(5)
            self.stall.update(self.leader.raft.commit_index + lag)


def test_a_hung_disk_fails_waiting_requests_until_it_recovers() -> None:
    """Only a write that no leader has received is reported as not done."""
    node = Follower()
    node.world.slow_disks = {"n2"}
    forwarded = put(node.replica, b"a")
    node.world.run()
    queued, read = put(node.replica, b"b"), Client(1e9)
    node.replica.read(read)
    node.wait(MIN_STALL_SECONDS)
    assert not node.stall.reason
    node.wait(STEP_SECONDS)
    outcomes = [type(each) for client in (forwarded, queued, read) for each in client.outcomes]
    assert outcomes == [CommitUnknown, StalledWrite, Stalled]
    node.world.slow_disks = set()
    node.wait(STEP_SECONDS)
    assert [bool(reason) for reason in node.changes] == [True, False]
    assert node.replica.machine.get(b"a") is not None
    assert node.replica.machine.get(b"b") is None


def test_a_node_lags_once_it_has_missed_a_commit_for_half_a_second() -> None:
    node = Follower()
    node.wait(0.25, lag=1)
    assert not node.stall.is_lagging
    node.wait(0.5, lag=1)
    assert node.stall.is_lagging
    put(node.leader, b"k")
    node.wait(0.25)
    assert not node.stall.is_lagging


def test_a_node_that_lags_but_makes_progress_is_not_stalled() -> None:
    """One entry per 1.5 s is enough, however far behind it stays."""
    node = Follower()
    for _ in range(5):
        put(node.leader, b"k")
        node.wait(1.5, lag=1000)
    assert node.changes == []


def test_a_node_that_receives_no_entries_is_stalled() -> None:
    """That is the case with a full disk, and during the transfer of a snapshot."""
    node = Follower()
    node.wait(5)
    assert node.changes == []
    node.wait(MIN_STALL_SECONDS + STEP_SECONDS, lag=1000)
    assert node.stall.reason


def test_an_outdated_report_does_not_restart_the_wait() -> None:
    """After stepping down, a leader has only the commit index that its predecessor reported."""
    node = Follower()
    node.world.slow_disks = {"n2"}
    put(node.leader, b"k")
    node.wait(MIN_STALL_SECONDS / 2)
    node.wait(MIN_STALL_SECONDS / 2 + STEP_SECONDS, lag=-1)
    assert node.stall.reason


def test_a_pause_of_the_process_is_no_stall() -> None:
    """The node had no chance to apply anything."""
    node = Follower()
    node.wait(STEP_SECONDS, lag=1)
    node.now += 60
    node.wait(STEP_SECONDS, lag=1)
    assert node.changes == []


def test_time_without_a_leader_is_no_stall() -> None:
    """Clients get the error ``no_leader`` instead."""
    node = Follower()
    node.world.cut = {"n1", "n3"}
    node.replica.raft.become_follower(node.replica.raft.term, None)
    node.wait(2 * MIN_STALL_SECONDS, lag=1)
    assert node.changes == []
