"""Bootstrapping a cluster, and how a member learns of its removal."""

from __future__ import annotations

import random

import pytest

from anchor.raft import (
    Configuration,
    Entry,
    EntryKind,
    HardState,
    InvalidConfiguration,
    NotReady,
    Options,
    Raft,
    Role,
)
from tests.support.raft.harness import Cluster, configuration
from tests.support.raft.messages import append_entries
from tests.support.storage.memory_log import MemoryLog


def fresh(member_id: str = "n1") -> Raft:
    """Return a core without any state."""
    return Raft(member_id, MemoryLog(), Options(), random.Random(1))


def persist(raft: Raft) -> None:
    """Report all Readys as persisted and applied."""
    while raft.has_ready():
        ready = raft.ready()
        raft.persisted(ready.number)
        if ready.committed:
            raft.applied(ready.committed[-1].index)


def test_the_bootstrapping_member_becomes_the_only_leader() -> None:
    """The first configuration is entry 1 of term 1."""
    raft = fresh()
    proposed = raft.bootstrap(configuration(["n1"]))
    assert (proposed.term, proposed.last_index) == (1, 1)
    ready = raft.ready()
    assert ready.hard_state == HardState(1)
    assert [(e.index, e.term, e.kind) for e in ready.entries] == [(1, 1, EntryKind.CONFIGURATION)]
    raft.persisted(ready.number)
    raft.campaign()
    persist(raft)
    assert raft.role is Role.LEADER
    assert raft.commit_index == 2
    assert raft.committed_configuration == configuration(["n1"])


def test_a_sole_member_needs_no_quorum_round_for_reads() -> None:
    """It must have committed in its term (§8) and still be a member."""
    raft = fresh()
    seen = [raft.is_sole_member]
    raft.bootstrap(configuration(["n1"]))
    persist(raft)
    raft.campaign()
    seen.append(raft.is_sole_member)
    persist(raft)
    assert [*seen, raft.is_sole_member] == [False, False, True]
    for others in (["n2"], ["n1", "n2"]):
        raft.configuration = configuration(others)
        assert not raft.is_sole_member


def test_only_a_member_without_state_can_bootstrap() -> None:
    """A term is state too: the member may have voted in it."""
    raft = fresh()
    with pytest.raises(InvalidConfiguration):
        raft.bootstrap(Configuration())
    assert raft.last_log_index == 0
    raft.bootstrap(configuration(["n1"]))
    with pytest.raises(NotReady):
        raft.bootstrap(configuration(["n1"]))
    log = MemoryLog()
    log.append([], HardState(1))
    log.sync()
    with pytest.raises(NotReady):
        Raft("n1", log, Options(), random.Random(1)).bootstrap(configuration(["n1"]))


def test_a_member_marked_as_removed_does_not_campaign() -> None:
    """Its own log does not contain the removal."""
    cluster = Cluster(3)
    n1 = cluster["n1"]
    n1.raft.mark_removed()
    assert n1.raft.is_removed
    n1.tick(10 * cluster.options.election_timeout_ticks)
    assert (n1.raft.role, n1.raft.term) == (Role.FOLLOWER, 1)


def test_marking_a_member_as_removed_ends_its_campaign() -> None:
    cluster = Cluster(3)
    cluster.isolate("n1")
    n1 = cluster["n1"]
    while n1.raft.role is Role.FOLLOWER:
        n1.tick()
    n1.raft.mark_removed()
    assert n1.raft.role.value == "follower"


def test_an_unreachable_member_votes_but_does_not_campaign() -> None:
    cluster = Cluster(3)
    n1 = cluster["n1"]
    n1.raft.set_reachable(False)
    n1.tick(10 * cluster.options.election_timeout_ticks)
    assert (n1.raft.role, n1.raft.term) == (Role.FOLLOWER, 1)
    cluster.isolate("n3")
    assert cluster.elect("n2").raft.role is Role.LEADER
    n1.raft.set_reachable(True)
    cluster.heal()
    assert cluster.elect("n1").raft.role is Role.LEADER


def test_a_member_that_abstains_votes_but_does_not_campaign() -> None:
    cluster = Cluster(3)
    n1 = cluster["n1"]
    n1.raft.abstains = True
    n1.tick(10 * cluster.options.election_timeout_ticks)
    assert (n1.raft.role, n1.raft.term) == (Role.FOLLOWER, 1)
    cluster.isolate("n3")
    assert cluster.elect("n2").raft.role is Role.LEADER


def test_a_message_from_a_leader_clears_the_removal_mark() -> None:
    """The member has been added again."""
    cluster = Cluster(3)
    n1 = cluster["n1"]
    n1.raft.mark_removed()
    n1.step(append_entries(2, (1, 1)))
    assert not n1.raft.is_removed


def test_a_leader_ignores_the_removal_mark() -> None:
    cluster = Cluster(3)
    leader = cluster.elect("n1")
    leader.raft.mark_removed()
    assert not leader.raft.is_removed
    assert leader.raft.role is Role.LEADER


def test_removal_is_detected_when_it_commits_together_with_the_addition() -> None:
    """After a restart the commit index is unknown, so one message commits both entries."""
    log = MemoryLog()
    both, alone = configuration(["n1", "n2"]), configuration(["n2"])
    log.append([Entry(1, 1, EntryKind.CONFIGURATION, both.encode())], HardState(1))
    log.append([Entry(2, 1, EntryKind.CONFIGURATION, alone.encode())], HardState(1))
    log.sync()
    raft = Raft("n1", log, Options(), random.Random(1))
    assert not raft.is_removed
    raft.step(append_entries(1, (2, 1), commit=2))
    assert raft.is_removed


def test_an_isolated_learner_clears_its_leader() -> None:
    """It cannot campaign, but must not forward clients to a failed leader."""
    cluster = Cluster(3, learners=("n4",))
    cluster.elect("n1")
    cluster.run(2 * cluster.options.heartbeat_ticks)
    learner = cluster["n4"]
    assert learner.raft.leader_id == "n1"
    cluster.isolate("n4")
    cluster.tick(2 * cluster.options.election_timeout_ticks, only=("n4",))
    assert learner.raft.leader_id is None


def test_a_leader_that_rejects_proposals_still_changes_the_configuration() -> None:
    """A restored node adds its voters in this state."""
    raft = fresh()
    raft.bootstrap(configuration(["n1"]))
    raft.campaign()
    persist(raft)
    raft.rejects_proposals = True
    last_index = raft.last_log_index
    with pytest.raises(NotReady):
        raft.propose([b"write"])
    assert raft.propose_configuration(configuration(["n1", "n2"])).last_index == last_index + 1
