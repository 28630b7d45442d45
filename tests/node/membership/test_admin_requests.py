"""Replacing the member list, promotion, leadership transfer, and wiped nodes that return."""

from __future__ import annotations

import time
from dataclasses import replace

import gevent
import pytest

from anchor.node.membership.joint_change import matches_targets
from anchor.node.membership.leader_transfer import POLL_SECONDS
from anchor.node.membership.membership import Membership
from anchor.node.membership.promotion import promote
from anchor.raft import Configuration, FreeSpace, Member, Role
from anchor.replica.errors import MembershipError, NoLeader, RequestTimeout
from anchor.replica.replica import Replica
from anchor.transport import (
    AdminRequest,
    Identification,
    JoinRequest,
    RemoveRequest,
    RemoveResponse,
    TargetMember,
    requests,
)
from tests.node.membership.harness import (
    NEW,
    join_request,
    membership_of,
    run_during,
    soon,
)
from tests.support.node.replicas import IDS, World

ALL_TARGETS = [TargetMember(i, f"{i}:1") for i in IDS]
N4 = TargetMember("n4", "host:4")


def with_leader(member_id: str = "n1") -> tuple[World, Replica, Membership]:
    """Return a cluster led by this member, its replica and its ``Membership``."""
    world = World()
    leader = world.elect(member_id)
    return world, leader, membership_of(world, member_id)


def execute(
    world: World,
    membership: Membership,
    operation: requests.AdminOperation,
    deadline: float = 0,
) -> None:
    """Execute an admin request on the leader."""
    run_during(world, lambda: membership._execute(operation, deadline or soon()))


def test_member_list_is_replaced_through_a_joint_configuration() -> None:
    """Demoting n2 and removing n3 changes two voters, too many for a simple change."""
    world, leader, membership = with_leader()
    seen: list[Configuration] = []
    initial = leader.raft.configuration
    targets = (ALL_TARGETS[0], replace(ALL_TARGETS[1], voter=False, http_address="h:1"))
    operation = requests.Replace(targets, force=False)

    def record() -> None:
        while True:
            if not seen or seen[-1] != leader.raft.configuration:
                seen.append(leader.raft.configuration)
            gevent.sleep(0)

    world.slow_disks = {"n1"}
    recording = gevent.spawn(record)
    executing = gevent.spawn(membership._execute, operation, soon())
    gevent.sleep(0.05)
    world.slow_disks = set()
    run_during(world, executing.get)
    recording.kill()
    assert [(c.voters, c.voters_outgoing) for c in seen][:2] == [
        (initial.voters, frozenset()),
        (frozenset({"n1"}), initial.voters),
    ]
    committed = leader.raft.committed_configuration
    assert committed.voters == {"n1"}
    assert committed.learners == {"n2"}
    assert committed.members["n2"] == Member("n2", "n2:1", "h:1")
    execute(world, membership, operation)  # repeating it changes nothing
    assert leader.raft.committed_configuration is committed


def test_new_member_stays_a_learner_until_it_has_caught_up() -> None:
    """n4 never responds, so the voters stay unchanged."""
    world, leader, membership = with_leader()
    operation = requests.Replace((*ALL_TARGETS[:2], N4))
    with pytest.raises(RequestTimeout, match="n4"):
        execute(world, membership, operation, time.monotonic() + 0.2)
    configuration = leader.raft.committed_configuration
    assert configuration.voters == set(IDS)
    assert configuration.learners == {"n4"}
    assert configuration.members["n4"] == Member("n4", "host:4", "host:14", 44)
    assert not configuration.members["n4"].promote


def test_other_changes_are_rejected_meanwhile_but_the_new_members_join_succeeds() -> None:
    """The new member participates only after it gets that response."""
    world, _, membership = with_leader()
    operation = requests.Replace((*ALL_TARGETS[:2], N4))
    replacing = gevent.spawn(membership._execute, operation, time.monotonic() + 0.5)
    joining = JoinRequest("n4", "host:4", "", 44, forwarded=True)
    run_during(world, lambda: gevent.sleep(0.1))
    for call in (
        lambda: membership.on_remove(RemoveRequest("n2", forwarded=True), 1.0),
        lambda: membership.on_join(replace(joining, member_id="n5", address="x:4"), 1.0),
        lambda: membership.on_admin_request(_forwarded(operation), 1.0),
        lambda: membership.on_admin_request(_forwarded(requests.Promote("n4")), 1.0),
    ):
        response = run_during(world, call)
        assert response.error_code == "change_in_progress"  # type: ignore[attr-defined]
    accepted = run_during(world, lambda: membership.on_join(joining, 1.0))
    assert accepted.error_code == ""  # type: ignore[attr-defined]
    with pytest.raises(RequestTimeout):
        run_during(world, replacing.get)


def _forwarded(operation: requests.AdminOperation) -> AdminRequest:
    return AdminRequest(operation, forwarded=True)


@pytest.mark.parametrize(
    ("targets", "code"),
    [
        ((*ALL_TARGETS, TargetMember("n9", "nowhere:9")), "unreachable"),
        ((*ALL_TARGETS, TargetMember("n9", "host:4")), "wrong_node"),
        ((*ALL_TARGETS[:2], TargetMember("n3", "elsewhere:1")), "membership_conflict"),
        ((*ALL_TARGETS, TargetMember("n4", "n3:1")), "membership_conflict"),
    ],
)
def test_invalid_target_list_changes_nothing(targets: tuple[TargetMember, ...], code: str) -> None:
    world, leader, membership = with_leader()
    index = leader.raft.last_log_index
    with pytest.raises(MembershipError) as caught:
        execute(world, membership, requests.Replace(targets))
    assert caught.value.code == code
    assert ("--host and --advertise" in str(caught.value)) == (code != "membership_conflict")
    assert leader.raft.last_log_index == index


def test_change_that_would_lose_the_quorum_needs_force() -> None:
    """Of n1 and n3, only n1 is reachable."""
    world, leader, membership = with_leader()
    world.cut = {"n3"}
    targets = (ALL_TARGETS[0], ALL_TARGETS[2])
    with pytest.raises(MembershipError) as caught:
        execute(world, membership, requests.Replace(targets))
    assert (caught.value.code, caught.value.status) == ("quorum_would_be_lost", 409)
    with pytest.raises(RequestTimeout):
        execute(world, membership, requests.Replace(targets, force=True), time.monotonic() + 0.1)
    assert leader.raft.configuration.voters == {"n1", "n3"}


def test_leader_that_is_not_a_target_transfers_to_a_remaining_voter() -> None:
    """The new leader completes the change."""
    world, _, membership = with_leader("n1")
    operation = requests.Replace((ALL_TARGETS[1], ALL_TARGETS[2]))
    with pytest.raises(Exception, match="not the leader"):
        execute(world, membership, operation)
    leader = world.leader()
    assert leader.raft.id in {"n2", "n3"}
    execute(world, membership_of(world, leader.raft.id), operation)
    assert leader.raft.committed_configuration.voters == {"n2", "n3"}


def test_replacement_is_rejected_while_another_change_is_uncommitted() -> None:
    world, leader, membership = with_leader()
    world.slow_disks = set(IDS)
    initial = leader.raft.configuration
    leader.raft.propose_configuration(
        replace(initial, voters=initial.voters - {"n3"}, learners=frozenset({"n3"}))
    )
    with pytest.raises(MembershipError) as caught:
        membership._execute(requests.Replace(tuple(ALL_TARGETS[:2])), soon())
    assert (caught.value.code, caught.value.retryable) == ("change_in_progress", True)


def test_new_leader_waits_to_learn_whether_the_last_change_is_committed() -> None:
    world, old, _ = with_leader("n1")
    learner = {"n5": Member("n5")}
    initial = old.raft.configuration
    changed = replace(initial, members={**initial.members, **learner}, learners=frozenset(learner))
    old.raft.propose_configuration(changed)
    world.run()
    new = world.replicas["n2"].raft

    def hold_up() -> None:
        if new.role is Role.LEADER:
            world.slow_disks = {"n1", "n2"}  # so that it commits nothing yet

    world.hosts["n2"].role_changed = hold_up  # type: ignore[method-assign]
    old.raft.transfer_leadership("n2")
    world.run()
    assert new.configuration_index > new.commit_index
    operation = _forwarded(requests.Replace(tuple(ALL_TARGETS)))
    request = gevent.spawn(membership_of(world, "n2").on_admin_request, operation, 5.0)
    gevent.sleep(0.05)
    world.slow_disks = set()
    response = run_during(world, request.get)
    assert response.error_code == ""  # type: ignore[attr-defined]
    assert new.committed_configuration.members.keys() == set(IDS)


# --------------------------------------------------------------------- learners


def test_learner_is_promoted_only_after_a_promote_request() -> None:
    """The mark is in the configuration, so that a later leader promotes it too."""
    world, leader, membership = with_leader()
    run_during(world, lambda: membership._adder.add(replace(join_request(), voter=False), soon()))
    assert not promote(leader.raft)
    marks = [leader.raft.committed_configuration.members["n4"].promote]
    with pytest.raises(MembershipError, match="promote"):
        membership._adder.wait_for_role(join_request(), soon())
    execute(world, membership, requests.Promote("n4"))
    marks.append(leader.raft.committed_configuration.members["n4"].promote)
    assert marks == [False, True]
    execute(world, membership, requests.Promote("n2"))  # already a voter
    with pytest.raises(MembershipError) as caught:
        execute(world, membership, requests.Promote("n9"))
    assert (caught.value.code, caught.value.status) == ("not_a_member", 404)


def test_joining_again_does_not_demote_a_voter() -> None:
    world, _, membership = with_leader()
    with pytest.raises(MembershipError, match="already a voter"):
        membership._adder.wait_for_role(JoinRequest("n2", "n2:1", "", voter=False), soon())
    assert world.leader() is not None


# --------------------------------------------------------------------- leadership transfer


def test_leadership_is_transferred_to_the_named_or_any_voter() -> None:
    world, _, membership = with_leader("n1")
    execute(world, membership, requests.Transfer("n3"))
    assert world.leader().raft.id == "n3"
    execute(world, membership_of(world, "n3"), requests.Transfer("n3"))
    execute(world, membership_of(world, "n3"), requests.Transfer())
    assert world.leader().raft.id != "n3"


@pytest.mark.parametrize(
    ("target", "cut", "code", "status"),
    [
        ("n9", set(), "not_a_voter", 422),
        ("n3", {"n3"}, "unreachable", 422),
        ("", {"n2", "n3"}, "unreachable", 422),
    ],
)
def test_transfer_to_an_ineligible_member_is_rejected(
    target: str, cut: set[str], code: str, status: int
) -> None:
    world, leader, membership = with_leader("n1")
    world.cut = cut
    with pytest.raises(MembershipError) as caught:
        execute(world, membership, requests.Transfer(target))
    assert (caught.value.code, caught.value.status) == (code, status)
    assert leader.raft.transferring_to is None


def test_failed_transfer_is_reported_and_blocks_others_meanwhile() -> None:
    """The core aborts it after an election timeout."""
    world, leader, membership = with_leader("n1")
    leader.raft.transfer_leadership("n2")
    world.wire.clear()  # the message is lost
    with pytest.raises(MembershipError) as caught:
        membership._execute(requests.Transfer("n3"), soon())
    assert (caught.value.code, caught.value.retryable) == ("transfer_in_progress", True)
    waiting = gevent.spawn(membership._execute, requests.Transfer("n2"), soon())
    gevent.sleep(0.02)
    for _ in range(60):
        leader.tick(1)
    with pytest.raises(MembershipError) as caught:
        waiting.get(timeout=5)
    assert (caught.value.code, caught.value.status) == ("transfer_failed", 503)


def fill_disks(world: World, *member_ids: str) -> None:
    """Fill these members' disks, and let the leader learn of it."""
    for member_id in member_ids:
        world.replicas[member_id].raft.set_free_space(FreeSpace.VOTES_ONLY)
    world.tick(10)


def test_leadership_is_not_transferred_to_a_member_with_a_full_disk() -> None:
    world, leader, membership = with_leader("n1")
    fill_disks(world, "n3")
    with pytest.raises(MembershipError, match="the disk of n3 is full") as caught:
        execute(world, membership, requests.Transfer("n3"))
    assert caught.value.code == "transfer_failed"
    execute(world, membership, requests.Transfer())
    assert world.leader().raft.id == "n2"
    assert leader.raft.role is not Role.LEADER


def test_last_voter_with_disk_space_is_not_removed() -> None:
    world, leader, membership = with_leader("n1")
    fill_disks(world, "n2", "n3")
    before = leader.raft.configuration
    request = RemoveRequest("n1", forwarded=True)
    response = run_during(world, lambda: membership.on_remove(request, 1.0))
    assert isinstance(response, RemoveResponse)
    assert response.error_code == "quorum_would_be_lost"
    assert leader.raft.configuration == before


def test_leader_with_a_full_disk_stays_while_the_successor_lacks_entries() -> None:
    world, leader, membership = with_leader("n1")
    world.cut = {"n3"}
    leader.raft.propose([b""] * 3)
    world.run()
    fill_disks(world, "n1", "n2")
    world.cut = set()  # n3 is back, but has received nothing yet
    membership.leader_transfer.transfer_for_disk_space(0.01)
    assert leader.raft.role is Role.LEADER
    world.tick(30)
    membership.leader_transfer.transfer_for_disk_space(0.01)
    assert leader.raft.role is not Role.LEADER


def test_departing_leader_waits_until_a_successor_is_elected() -> None:
    """n3 is cut off, so n2 needs the vote of n1, whose disk is slow."""
    world, leader, membership = with_leader("n1")
    world.cut, world.slow_disks = {"n3"}, {"n1"}
    leaving = gevent.spawn(membership.leader_transfer.transfer_to_best, 60.0)
    run_during(world, lambda: gevent.sleep(5 * POLL_SECONDS))
    assert leader.raft.role is not Role.LEADER
    assert not leaving.ready()
    world.slow_disks = set()
    run_during(world, leaving.get)
    assert world.leader().raft.id == "n2"


def test_departing_leader_stops_waiting_when_no_voter_is_reachable() -> None:
    """This happens when all nodes are stopped at once."""
    world, leader, membership = with_leader("n1")
    world.slow_disks = {"n1", "n2"}
    leaving = gevent.spawn(membership.leader_transfer.transfer_to_best, 60.0)
    run_during(world, lambda: gevent.sleep(5 * POLL_SECONDS))
    assert leader.raft.role is not Role.LEADER
    assert not leaving.ready()
    world.cut = {"n2", "n3"}
    run_during(world, leaving.get)
    assert leader.raft.leader_id is None


def test_concurrent_removal_of_a_target_fails_the_replacement() -> None:
    world, leader, membership = with_leader("n1")
    targets = tuple(TargetMember(i, f"{i}:1", "", voter=True) for i in IDS)
    change = membership.coordinator.commit_change

    def remove_first(*arguments: object) -> None:
        configuration = leader.raft.configuration
        remaining = {i: m for i, m in configuration.members.items() if i != "n3"}
        leader.raft.propose_configuration(
            replace(configuration, members=remaining, voters=frozenset(remaining))
        )
        world.run()
        change(*arguments)  # type: ignore[arg-type]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(membership._joint_change, "_add_learners", lambda *_: None)
        patch.setattr(membership.coordinator, "commit_change", remove_first)
        new_targets = (*targets[:2], replace(targets[2], voter=False))
        with pytest.raises(MembershipError) as caught:
            execute(world, membership, requests.Replace(new_targets, force=True))
    assert caught.value.code == "change_in_progress"


# --------------------------------------------------------------------- wiped nodes


class Directories:
    """Overrides which data directory responds at an address."""

    def __init__(self, membership: Membership, **identities: Identification) -> None:
        self._identities = {identity.address: identity for identity in identities.values()}
        transport = membership._transport
        self._identify = transport.identify
        transport.identify = self.identify  # type: ignore[method-assign]

    def identify(self, address: str, timeout_seconds: float) -> Identification:
        return self._identities.get(address) or self._identify(address, timeout_seconds)


def add_n4(world: World, membership: Membership) -> None:
    """Add n4, with incarnation 44 and marked for promotion."""
    run_during(world, lambda: membership._adder.add(join_request(), soon()))


@pytest.mark.parametrize("address", ["host:4", "other:4"])
def test_wiped_node_is_rejected_under_its_old_id(address: str) -> None:
    """It could vote twice."""
    world, leader, membership = with_leader()
    add_n4(world, membership)
    response = membership.on_join(JoinRequest("n4", address, "", 45, forwarded=True), 5)
    assert response.error_code == "incarnation_conflict"
    assert "--replace" in response.error_detail
    assert leader.raft.configuration.members["n4"].incarnation == 44


def test_wiped_node_replaces_its_old_incarnation_with_replace() -> None:
    world, leader, membership = with_leader()
    add_n4(world, membership)
    Directories(membership, n4=replace(NEW, incarnation=45))
    request = JoinRequest("n4", "host:4", "", 45, forwarded=True, replace=True)
    response = run_during(world, lambda: membership.on_join(request, 5))
    assert response.error_code == ""  # type: ignore[attr-defined]
    committed = leader.raft.committed_configuration
    assert committed.members["n4"] == Member("n4", "host:4", "host:14", 45, promote=True)
    assert committed.learners == {"n4"}


def test_running_member_is_not_replaced() -> None:
    """Two nodes were started with the same id."""
    world, _, membership = with_leader()
    add_n4(world, membership)
    Directories(membership, new=replace(NEW, incarnation=45, address="other:4"))
    request = JoinRequest("n4", "other:4", "", 45, forwarded=True, replace=True)
    response = run_during(world, lambda: membership.on_join(request, 5))
    assert response.error_code == "incarnation_conflict"  # type: ignore[attr-defined]
    assert "still running" in response.error_detail  # type: ignore[attr-defined]


def test_operator_add_fails_for_a_wiped_member_but_not_for_one_that_is_down() -> None:
    world, _, membership = with_leader()
    add_n4(world, membership)
    world.cut = {"n4"}
    run_during(world, lambda: membership._adder.add(join_request(), soon()))
    Directories(membership, n4=replace(NEW, incarnation=45))
    with pytest.raises(MembershipError, match="data directory"):
        membership._adder.add(join_request(), soon())


def test_forwarded_admin_request_is_not_forwarded_again() -> None:
    world, _, _ = with_leader("n1")
    with pytest.raises(NoLeader, match=r"n2 is not the leader \(leader: n1\)"):
        membership_of(world, "n2")._submit(requests.Transfer(), soon(), forwarded=True)


def test_matches_targets_compares_members_addresses_and_roles() -> None:
    configuration = World().replicas["n1"].raft.configuration
    assert matches_targets(configuration, ALL_TARGETS)
    assert not matches_targets(configuration, ALL_TARGETS[:2])
    assert not matches_targets(
        configuration, [*ALL_TARGETS[:2], replace(ALL_TARGETS[2], address="x:1")]
    )
    assert not matches_targets(
        configuration, [*ALL_TARGETS[:2], replace(ALL_TARGETS[2], voter=False)]
    )
    assert not matches_targets(
        configuration, [*ALL_TARGETS[:2], replace(ALL_TARGETS[2], http_address="h:1")]
    )
