"""Adding and removing members, including changes that a new leader overwrites."""

from __future__ import annotations

import random
import time
from dataclasses import replace

import gevent
import pytest

from anchor.api.kv.single_key import to_problem
from anchor.node.membership.views import role_of
from anchor.raft import Configuration, Member, Options, Raft, Role
from anchor.replica.errors import MembershipError, NoLeader, RequestTimeout
from anchor.transport import (
    JoinRequest,
)
from tests.node.membership.harness import (
    FakeTransport,
    join_request,
    membership_of,
    run_during,
    soon,
)
from tests.support.node.replicas import IDS, World
from tests.support.storage.memory_log import MemoryLog


def test_added_node_is_a_learner_marked_for_promotion() -> None:
    world = World()
    leader = world.elect("n1")
    membership = membership_of(world, "n1")
    run_during(world, lambda: membership._adder.add(join_request(), soon()))
    configuration = leader.raft.committed_configuration
    assert configuration.learners == {"n4"}
    assert configuration.members["n4"] == Member("n4", "host:4", "host:14", 44, promote=True)


def test_change_that_a_new_leader_overwrites_is_not_reported_as_done() -> None:
    world = World()
    old = world.elect("n1")
    membership = membership_of(world, "n1")
    world.cut = {"n1"}
    adding = gevent.spawn(membership._adder.add, join_request(), time.monotonic() + 5)
    gevent.sleep(0.01)
    world.run()
    world.tick(200)
    world.cut = set()
    world.tick(50)
    with pytest.raises(NoLeader) as raised:
        run_during(world, adding.get)
    problem = to_problem(raised.value)  # The node cannot know that its entry is gone for good.
    assert (problem.code, problem.effect) == ("commit_unknown", "unknown")
    assert "n4" not in old.raft.configuration.members


def test_add_waits_until_the_change_is_committed() -> None:
    world = World()
    world.elect("n1")
    membership = membership_of(world, "n1")
    world.cut = {"n2", "n3"}
    with pytest.raises(RequestTimeout, check=lambda error: error.effect == "unknown"):
        run_during(world, lambda: membership._adder.add(join_request(), time.monotonic() + 0.1))
    assert "n4" in world.replicas["n1"].raft.configuration.members
    with pytest.raises(RequestTimeout):
        run_during(world, lambda: membership._adder.add(join_request(), time.monotonic() + 0.1))


def test_second_concurrent_join_with_the_same_id_is_rejected() -> None:
    world = World()
    leader = world.elect("n1")
    membership = membership_of(world, "n1")
    first = gevent.spawn(membership._adder.add, join_request(incarnation=44), soon())
    second = gevent.spawn(membership._adder.add, join_request("elsewhere:4"), soon())
    with pytest.raises(MembershipError):
        run_during(world, second.get)
    run_during(world, first.get)
    assert leader.raft.committed_configuration.members["n4"].address == "host:4"


def test_removal_is_checked_again_when_it_is_proposed() -> None:
    """It was safe when requested, but would lose the quorum after waiting for another change."""
    world = World()
    leader = world.elect("n1")
    membership = membership_of(world, "n1")
    world.slow_disks = set(IDS)
    initial = leader.raft.configuration
    leader.raft.propose_configuration(
        replace(
            initial,
            members={**initial.members, "n5": Member("n5")},
            learners=frozenset({"n5"}),
        )
    )
    removal = gevent.spawn(membership._remover.remove, "n2", soon(), forwarded=True)
    gevent.sleep(0.05)  # it waits for the change in progress
    world.slow_disks = set()
    world.cut = {"n3"}
    with pytest.raises(MembershipError, match="quorum would be lost"):
        run_during(world, removal.get)
    assert leader.raft.committed_configuration.voters == set(IDS)


def test_removed_node_without_a_log_rejoins_only_through_an_operator() -> None:
    world = World()
    leader = world.elect("n1")
    membership = membership_of(world, "n1")

    def add(incarnation: int) -> None:
        request = join_request(incarnation=incarnation)
        run_during(world, lambda: membership._adder.add(request, soon()))
        membership.configuration_changed(leader.raft.configuration)

    membership.configuration_changed(leader.raft.configuration)
    add(44)
    run_during(world, lambda: membership._remover.remove("n4", soon(), forwarded=True))
    membership.configuration_changed(leader.raft.configuration)
    with pytest.raises(MembershipError, match="n4 was removed from the cluster"):
        add(44)
    assert "n4" not in leader.raft.configuration.members
    add(0)
    assert "n4" in leader.raft.configuration.members
    add(44)


def test_transport_keeps_a_removed_member_for_a_while() -> None:
    """The member must learn of its removal."""
    world = World()
    world.elect("n1")
    membership = membership_of(world, "n1")
    transport = membership._transport
    assert isinstance(transport, FakeTransport)
    initial = world.replicas["n1"].raft.configuration
    membership.configuration_changed(initial)
    smaller = replace(
        initial,
        members={i: initial.members[i] for i in IDS[:2]},
        voters=frozenset(IDS[:2]),
    )
    membership.configuration_changed(smaller)
    assert transport.members == list(IDS)
    membership._recently_removed = {
        i: (0.0, m) for i, (_, m) in membership._recently_removed.items()
    }
    membership._update_transport()
    assert transport.members == list(IDS[:2])


def test_new_node_reports_joining_until_its_configuration_contains_it() -> None:
    """It learns of the leader earlier, and must not be counted as a voter then."""
    raft = Raft("n1", MemoryLog(), Options(), random.Random(1))
    assert (raft.role, role_of(raft, "n1")) == (Role.FOLLOWER, "joining")
    raft.bootstrap(Configuration({"n1": Member("n1"), "n2": Member("n2")}, frozenset({"n1", "n2"})))
    assert (raft.role, role_of(raft, "n1")) == (Role.FOLLOWER, "follower")


def test_a_voter_gets_the_cluster_id_while_there_is_no_leader() -> None:
    """An initial voter cannot vote without the id, and the election may need that vote."""
    membership = membership_of(World(), "n1")
    address = membership._raft.configuration.members["n2"].address
    assert membership.on_join(JoinRequest("n2", address, "", 22), 0).cluster_id == "c"
    assert membership.on_join(JoinRequest("n4", "host:4", "", 44), 0).error_code == "no_leader"
