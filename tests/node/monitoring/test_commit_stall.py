"""A leader that cannot commit is not ready, and no other leader is taken for one."""

from __future__ import annotations

import pytest

from anchor.node.monitoring.health import is_up_to_date
from anchor.raft import FreeSpace
from tests.node.monitoring.fake_node import FakeNode
from tests.support.node.replicas import TICK_MS, put

STALLED = [("commit", "not_ready")]


class Leader(FakeNode):
    """A leader in virtual time."""

    now = 1e9

    def run(self, seconds: float) -> None:
        for _ in range(round(seconds * 5)):
            self.now += 0.2
            self.world.tick(200 // TICK_MS)
            self.stats.commit_stall.update(self.now)
            self.stats.update_apply_lag()


@pytest.fixture
def node() -> Leader:
    return Leader()


def test_unstored_entry_fails_readiness_until_it_commits(node: Leader) -> None:
    node.world.slow_disks = {"n2", "n3"}
    put(node.replica, b"k")
    node.run(1)
    node.replica.expire(2e9)  # The client gives up.
    node.run(3)
    assert node.failed() == STALLED
    assert is_up_to_date(node.health()), "backups must continue"
    node.world.slow_disks = {"n3"}
    node.run(0.2)
    assert node.failed() == []


def test_writes_that_are_never_proposed_fail_readiness(node: Leader) -> None:
    node.raft.rejects_proposals = True
    put(node.replica, b"k")
    node.run(4)
    assert node.failed() == STALLED
    node.raft.rejects_proposals = False
    node.run(0.2)
    assert node.failed() == []


def test_full_followers_fail_readiness_only_if_the_rest_is_no_quorum(node: Leader) -> None:
    for member_id, space, expected in (
        ("n2", FreeSpace.VOTES_ONLY, []),
        ("n3", FreeSpace.VOTES_ONLY, STALLED),
        ("n2", FreeSpace.PLENTY, []),
    ):
        node.world.replicas[member_id].raft.set_free_space(space)
        node.run(4)
        assert node.failed() == expected


def test_idle_leader_with_one_hung_follower_is_ready(node: Leader) -> None:
    node.world.slow_disks = {"n2"}
    put(node.replica, b"k")
    node.run(10)
    assert node.failed() == []


def test_a_permanent_backlog_with_short_stalls_is_ready(node: Leader) -> None:
    node.world.slow_disks = {"n2", "n3"}
    follower = node.world.replicas["n2"]
    for _ in range(5):
        put(node.replica, b"k")
        node.run(2.4)
        assert node.raft.last_log_index > node.raft.commit_index
        assert node.failed() == []
        assert follower.begin_sync()
        follower.end_sync()


def test_a_pause_of_the_process_is_no_stall(node: Leader) -> None:
    node.world.slow_disks = {"n2", "n3"}
    put(node.replica, b"k")
    node.run(1)
    node.now += 60
    node.run(0.2)
    assert node.failed() == []


def test_excluding_nospace_hides_only_a_stall_that_full_disks_cause(node: Leader) -> None:
    def failed_etcd_names() -> list[str]:
        node.run(4)
        return [check.etcd_name for check in node.health() if not check.passed]

    followers = [node.world.replicas[member_id].raft for member_id in ("n2", "n3")]
    for raft in followers:
        raft.set_free_space(FreeSpace.VOTES_ONLY)
    assert failed_etcd_names() == ["NOSPACE"]
    for raft in followers:
        raft.set_free_space(FreeSpace.PLENTY)
    node.run(1)
    node.world.slow_disks = {"n2", "n3"}
    put(node.replica, b"k")
    assert failed_etcd_names() == [""]


def test_a_stalled_leader_is_not_ready_again_because_of_an_election(node: Leader) -> None:
    node.world.slow_disks = {"n2", "n3"}
    put(node.replica, b"k")
    node.run(4)
    node.raft.step_down()
    node.run(0.2)
    node.raft.become_candidate()
    node.raft.become_leader()
    assert node.failed() == STALLED
    assert [each.etcd_name for each in node.health() if not each.passed] == ["linearizable_read"]
