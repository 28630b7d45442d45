"""Replacing the member list, promotion, leadership transfer, and wiped nodes that return."""

from __future__ import annotations

import time
from dataclasses import replace
from typing import TYPE_CHECKING

import gevent
import pytest

from anchor.node.membership.joint_change import matches_targets
from anchor.node.membership.leader_transfer import POLL_SECONDS
from anchor.node.membership.promotion import promote
from anchor.raft import FreeSpace, Member, Role
from anchor.replica.errors import MembershipError, NoLeader, RequestTimeout
from anchor.transport import (
    AdminRequest,
    Identification,
    JoinRequest,
    RemoveRequest,
    RemoveResponse,
    TargetMember,
    admin_requests,
)
from tests.node.membership.test_membership import (
    NEW,
    join_request,
    membership_of,
    soon,
    while_the_world_turns,
)
from tests.replica.replicas import IDS, World

if TYPE_CHECKING:
    from anchor.node.membership.membership import Membership
    from anchor.raft import Configuration
    from anchor.replica.replica import Replica

WHOLE = [TargetMember(i, f"{i}:1") for i in IDS]
N4 = TargetMember("n4", "host:4")


def led(member_id: str = "n1") -> tuple[World, Replica, Membership]:
    """Return a cluster led by this member, its replica and its ``Membership``."""
    world = World()
    leader = world.elect(member_id)
    return world, leader, membership_of(world, member_id)


def obey(
    world: World, membership: Membership, order: admin_requests.AdminOperation, deadline: float = 0
) -> None:
    """Execute an admin request on the leader."""
    while_the_world_turns(world, lambda: membership._execute(order, deadline or soon()))


def test_members_are_replaced_as_one() -> None:
    """Demoting n2 and removing n3 changes two voters, too many for a simple change."""
    world, leader, membership = led()
    seen: list[Configuration] = []
    whole = leader.raft.configuration
    targets = (WHOLE[0], replace(WHOLE[1], voter=False, http_address="h:1"))
    order = admin_requests.Replace(targets, force=False)

    def note() -> None:
        while True:
            if not seen or seen[-1] != leader.raft.configuration:
                seen.append(leader.raft.configuration)
            gevent.sleep(0)

    world.slow_disks = {"n1"}
    noting = gevent.spawn(note)
    deciding = gevent.spawn(membership._execute, order, soon())
    gevent.sleep(0.05)
    world.slow_disks = set()
    while_the_world_turns(world, deciding.get)
    noting.kill()
    assert [(c.voters, c.voters_outgoing) for c in seen][:2] == [
        (whole.voters, frozenset()),
        (frozenset({"n1"}), whole.voters),
    ]
    done = leader.raft.committed_configuration
    assert done.voters == {"n1"}
    assert done.learners == {"n2"}
    assert done.members["n2"] == Member("n2", "n2:1", "h:1")
    obey(world, membership, order)  # repeating it changes nothing
    assert leader.raft.committed_configuration is done


def test_who_is_new_is_a_learner_until_it_has_caught_up() -> None:
    """n4 never responds, so the voters stay unchanged."""
    world, leader, membership = led()
    order = admin_requests.Replace((*WHOLE[:2], N4))
    with pytest.raises(RequestTimeout, match="n4"):
        obey(world, membership, order, time.monotonic() + 0.2)
    configuration = leader.raft.committed_configuration
    assert configuration.voters == set(IDS)
    assert configuration.learners == {"n4"}
    assert configuration.members["n4"] == Member("n4", "host:4", "host:14", 44)
    assert not configuration.members["n4"].promote


def test_another_change_has_to_wait_and_members_do_not() -> None:
    """The new member participates only after it gets that response."""
    world, _, membership = led()
    order = admin_requests.Replace((*WHOLE[:2], N4))
    replacing = gevent.spawn(membership._execute, order, time.monotonic() + 0.5)
    joining = JoinRequest("n4", "host:4", "", 44, forwarded=True)
    while_the_world_turns(world, lambda: gevent.sleep(0.1))
    for refused in (
        lambda: membership.on_remove(RemoveRequest("n2", forwarded=True), 1.0),
        lambda: membership.on_join(replace(joining, member_id="n5", address="x:4"), 1.0),
        lambda: membership.on_admin_request(_passed_on(order), 1.0),
        lambda: membership.on_admin_request(_passed_on(admin_requests.Promote("n4")), 1.0),
    ):
        answer = while_the_world_turns(world, refused)
        assert answer.error_code == "change_in_progress"  # type: ignore[attr-defined]
    accepted = while_the_world_turns(world, lambda: membership.on_join(joining, 1.0))
    assert accepted.error_code == ""  # type: ignore[attr-defined]
    with pytest.raises(RequestTimeout):
        while_the_world_turns(world, replacing.get)


def _passed_on(order: admin_requests.AdminOperation) -> AdminRequest:
    return AdminRequest(order, forwarded=True)


@pytest.mark.parametrize(
    ("targets", "code"),
    [
        ((*WHOLE, TargetMember("n9", "nowhere:9")), "unreachable"),
        ((*WHOLE, TargetMember("n9", "host:4")), "wrong_node"),
        ((*WHOLE[:2], TargetMember("n3", "elsewhere:1")), "membership_conflict"),
        ((*WHOLE, TargetMember("n4", "n3:1")), "membership_conflict"),
    ],
)
def test_a_target_that_makes_no_sense_changes_nothing(
    targets: tuple[TargetMember, ...], code: str
) -> None:
    world, leader, membership = led()
    index = leader.raft.last_log_index
    with pytest.raises(MembershipError) as refused:
        obey(world, membership, admin_requests.Replace(targets))
    assert refused.value.code == code
    assert leader.raft.last_log_index == index


def test_a_change_that_would_lose_the_quorum_has_to_be_forced() -> None:
    """Of n1 and n3, only n1 is reachable."""
    world, leader, membership = led()
    world.cut = {"n3"}
    targets = (WHOLE[0], WHOLE[2])
    with pytest.raises(MembershipError) as refused:
        obey(world, membership, admin_requests.Replace(targets))
    assert (refused.value.code, refused.value.status) == ("quorum_would_be_lost", 409)
    with pytest.raises(RequestTimeout):
        obey(world, membership, admin_requests.Replace(targets, force=True), time.monotonic() + 0.1)
    assert leader.raft.configuration.voters == {"n1", "n3"}


def test_a_leader_without_a_place_hands_over_to_one_that_stays() -> None:
    """The new leader completes the change."""
    world, _, membership = led("n1")
    order = admin_requests.Replace((WHOLE[1], WHOLE[2]))
    with pytest.raises(Exception, match="not the leader"):
        obey(world, membership, order)
    leader = world.leader()
    assert leader.raft.id in {"n2", "n3"}
    obey(world, membership_of(world, leader.raft.id), order)
    assert leader.raft.committed_configuration.voters == {"n2", "n3"}


def test_while_a_change_is_not_committed_no_other_begins() -> None:
    world, leader, membership = led()
    world.slow_disks = set(IDS)
    whole = leader.raft.configuration
    leader.raft.propose_configuration(
        replace(whole, voters=whole.voters - {"n3"}, learners=frozenset({"n3"}))
    )
    with pytest.raises(MembershipError) as refused:
        membership._execute(admin_requests.Replace(tuple(WHOLE[:2])), soon())
    assert (refused.value.code, refused.value.retryable) == ("change_in_progress", True)


def test_a_new_leader_finds_out_first_whether_the_last_change_is_over() -> None:
    world, old, _ = led("n1")
    learner = {"n5": Member("n5")}
    whole = old.raft.configuration
    changed = replace(whole, members={**whole.members, **learner}, learners=frozenset(learner))
    old.raft.propose_configuration(changed)
    world.run()
    new = world.replicas["n2"].raft

    def hold_up() -> None:
        if new.role is Role.LEADER:
            world.slow_disks = {"n1", "n2"}  # so that it commits nothing yet

    world.outsides["n2"].role_changed = hold_up  # type: ignore[method-assign]
    old.raft.transfer_leadership("n2")
    world.run()
    assert new.configuration_index > new.commit_index
    order = _passed_on(admin_requests.Replace(tuple(WHOLE)))
    asking = gevent.spawn(membership_of(world, "n2").on_admin_request, order, 5.0)
    gevent.sleep(0.05)
    world.slow_disks = set()
    answer = while_the_world_turns(world, asking.get)
    assert answer.error_code == ""  # type: ignore[attr-defined]
    assert new.committed_configuration.members.keys() == set(IDS)


# --------------------------------------------------------------------- learners


def test_a_learner_stays_one_until_it_is_promoted() -> None:
    """The mark is in the configuration, so that a later leader promotes it too."""
    world, leader, membership = led()
    while_the_world_turns(
        world, lambda: membership._adder.add(replace(join_request(), voter=False), soon())
    )
    assert not promote(leader.raft)
    marks = [leader.raft.committed_configuration.members["n4"].promote]
    with pytest.raises(MembershipError, match="promote"):
        membership._adder.wait_for_role(join_request(), soon())
    obey(world, membership, admin_requests.Promote("n4"))
    marks.append(leader.raft.committed_configuration.members["n4"].promote)
    assert marks == [False, True]
    obey(world, membership, admin_requests.Promote("n2"))  # already a voter
    with pytest.raises(MembershipError) as refused:
        obey(world, membership, admin_requests.Promote("n9"))
    assert (refused.value.code, refused.value.status) == ("not_a_member", 404)


def test_a_voter_is_not_made_a_learner_by_joining_again() -> None:
    world, _, membership = led()
    with pytest.raises(MembershipError, match="already a voter"):
        membership._adder.wait_for_role(JoinRequest("n2", "n2:1", "", voter=False), soon())
    assert world.leader() is not None


# --------------------------------------------------------------------- leadership transfer


def test_leadership_goes_where_it_is_wanted() -> None:
    world, _, membership = led("n1")
    obey(world, membership, admin_requests.Transfer("n3"))
    assert world.leader().raft.id == "n3"
    obey(world, membership_of(world, "n3"), admin_requests.Transfer("n3"))
    obey(world, membership_of(world, "n3"), admin_requests.Transfer())
    assert world.leader().raft.id != "n3"


@pytest.mark.parametrize(
    ("target", "cut", "code", "status"),
    [
        ("n9", set(), "not_a_voter", 422),
        ("n3", {"n3"}, "unreachable", 422),
        ("", {"n2", "n3"}, "unreachable", 422),
    ],
)
def test_who_cannot_lead_is_not_handed_over_to(
    target: str, cut: set[str], code: str, status: int
) -> None:
    world, leader, membership = led("n1")
    world.cut = cut
    with pytest.raises(MembershipError) as refused:
        obey(world, membership, admin_requests.Transfer(target))
    assert (refused.value.code, refused.value.status) == (code, status)
    assert leader.raft.transferring_to is None


def test_a_handover_that_fails_is_said_to_have_failed() -> None:
    """The core aborts it after an election timeout."""
    world, leader, membership = led("n1")
    leader.raft.transfer_leadership("n2")
    world.wire.clear()  # the message is lost
    with pytest.raises(MembershipError) as refused:
        membership._execute(admin_requests.Transfer("n3"), soon())
    assert (refused.value.code, refused.value.retryable) == ("transfer_in_progress", True)
    waiting = gevent.spawn(membership._execute, admin_requests.Transfer("n2"), soon())
    gevent.sleep(0.02)
    for _ in range(60):
        leader.tick(1)
    with pytest.raises(MembershipError) as refused:
        waiting.get(timeout=5)
    assert (refused.value.code, refused.value.status) == ("transfer_failed", 503)


def without_room(world: World, *member_ids: str) -> None:
    """Fill these members' disks, and let the leader learn of it."""
    for member_id in member_ids:
        world.replicas[member_id].raft.set_free_space(FreeSpace.VOTES_ONLY)
    world.tick(10)


def test_nobody_without_room_is_handed_over_to() -> None:
    world, leader, membership = led("n1")
    without_room(world, "n3")
    with pytest.raises(MembershipError, match="the disk of n3 is full") as refused:
        obey(world, membership, admin_requests.Transfer("n3"))
    assert refused.value.code == "transfer_failed"
    obey(world, membership, admin_requests.Transfer())
    assert world.leader().raft.id == "n2"
    assert leader.raft.role is not Role.LEADER


def test_the_last_voter_with_room_is_not_removed() -> None:
    world, leader, membership = led("n1")
    without_room(world, "n2", "n3")
    before = leader.raft.configuration
    request = RemoveRequest("n1", forwarded=True)
    answer = while_the_world_turns(world, lambda: membership.on_remove(request, 1.0))
    assert isinstance(answer, RemoveResponse)
    assert answer.error_code == "quorum_would_be_lost"
    assert leader.raft.configuration == before


def test_a_full_leader_leads_on_while_the_one_with_room_lacks_entries() -> None:
    world, leader, membership = led("n1")
    world.cut = {"n3"}
    leader.raft.propose([b""] * 3)
    world.run()
    without_room(world, "n1", "n2")
    world.cut = set()  # n3 is back, but has received nothing yet
    membership.leader_transfer.transfer_for_disk_space(0.01)
    assert leader.raft.role is Role.LEADER
    world.tick(30)
    membership.leader_transfer.transfer_for_disk_space(0.01)
    assert leader.raft.role is not Role.LEADER


def test_who_leaves_as_leader_stays_until_another_one_is_elected() -> None:
    """n3 is cut off, so n2 needs the vote of n1, whose disk is slow."""
    world, leader, membership = led("n1")
    world.cut, world.slow_disks = {"n3"}, {"n1"}
    leaving = gevent.spawn(membership.leader_transfer.transfer_to_best, 60.0)
    while_the_world_turns(world, lambda: gevent.sleep(5 * POLL_SECONDS))
    assert leader.raft.role is not Role.LEADER
    assert not leaving.ready()
    world.slow_disks = set()
    while_the_world_turns(world, leaving.get)
    assert world.leader().raft.id == "n2"


def test_who_leaves_last_waits_for_nobody() -> None:
    """This happens when all nodes are stopped at once."""
    world, leader, membership = led("n1")
    world.slow_disks = {"n1", "n2"}
    leaving = gevent.spawn(membership.leader_transfer.transfer_to_best, 60.0)
    while_the_world_turns(world, lambda: gevent.sleep(5 * POLL_SECONDS))
    assert leader.raft.role is not Role.LEADER
    assert not leaving.ready()
    world.cut = {"n2", "n3"}
    while_the_world_turns(world, leaving.get)
    assert leader.raft.leader_id is None


def test_a_target_that_goes_meanwhile_is_said_to_have_gone() -> None:
    world, leader, membership = led("n1")
    targets = tuple(TargetMember(i, f"{i}:1", "", voter=True) for i in IDS)
    change = membership._coordinator.commit_change

    def remove_first(*arguments: object) -> None:
        configuration = leader.raft.configuration
        gone = {i: m for i, m in configuration.members.items() if i != "n3"}
        leader.raft.propose_configuration(
            replace(configuration, members=gone, voters=frozenset(gone))
        )
        world.run()
        change(*arguments)  # type: ignore[arg-type]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(membership._joint_change, "_add_learners", lambda *_: None)
        patch.setattr(membership._coordinator, "commit_change", remove_first)
        wished = (*targets[:2], replace(targets[2], voter=False))
        with pytest.raises(MembershipError) as refused:
            obey(world, membership, admin_requests.Replace(wished, force=True))
    assert refused.value.code == "change_in_progress"


# --------------------------------------------------------------------- wiped nodes


class Directories:
    """Overrides which data directory responds at an address."""

    def __init__(self, membership: Membership, **found: Identification) -> None:
        self._found = {each.address: each for each in found.values()}
        transport = membership._transport
        self._ask = transport.identify
        transport.identify = self.identify  # type: ignore[method-assign]

    def identify(self, address: str, timeout_seconds: float) -> Identification:
        return self._found.get(address) or self._ask(address, timeout_seconds)


def with_incarnations(world: World, membership: Membership) -> None:
    """Add n4, with incarnation 44 and marked for promotion."""
    while_the_world_turns(world, lambda: membership._adder.add(join_request(), soon()))


@pytest.mark.parametrize("address", ["host:4", "other:4"])
def test_a_wiped_node_is_refused_under_its_old_id(address: str) -> None:
    """It could vote twice."""
    world, leader, membership = led()
    with_incarnations(world, membership)
    answer = membership.on_join(JoinRequest("n4", address, "", 45, forwarded=True), 5)
    assert answer.error_code == "incarnation_conflict"
    assert "--replace" in answer.error_detail
    assert leader.raft.configuration.members["n4"].incarnation == 44


def test_a_wiped_node_may_take_its_own_place_if_it_says_so() -> None:
    world, leader, membership = led()
    with_incarnations(world, membership)
    Directories(membership, n4=replace(NEW, incarnation=45))
    request = JoinRequest("n4", "host:4", "", 45, forwarded=True, replace=True)
    answer = while_the_world_turns(world, lambda: membership.on_join(request, 5))
    assert answer.error_code == ""  # type: ignore[attr-defined]
    done = leader.raft.committed_configuration
    assert done.members["n4"] == Member("n4", "host:4", "host:14", 45, promote=True)
    assert done.learners == {"n4"}


def test_nobody_takes_the_place_of_a_member_that_still_runs() -> None:
    """Two nodes were started with the same id."""
    world, _, membership = led()
    with_incarnations(world, membership)
    Directories(membership, new=replace(NEW, incarnation=45, address="other:4"))
    request = JoinRequest("n4", "other:4", "", 45, forwarded=True, replace=True)
    answer = while_the_world_turns(world, lambda: membership.on_join(request, 5))
    assert answer.error_code == "incarnation_conflict"  # type: ignore[attr-defined]
    assert "still running" in answer.error_detail  # type: ignore[attr-defined]


def test_an_operator_is_told_that_the_member_was_wiped() -> None:
    world, _, membership = led()
    with_incarnations(world, membership)
    world.cut = {"n4"}
    while_the_world_turns(world, lambda: membership._adder.add(join_request(), soon()))
    Directories(membership, n4=replace(NEW, incarnation=45))
    with pytest.raises(MembershipError, match="data directory"):
        membership._adder.add(join_request(), soon())


def test_an_order_goes_one_hop() -> None:
    world, _, _ = led("n1")
    with pytest.raises(NoLeader, match=r"n2 is not the leader \(leader: n1\)"):
        membership_of(world, "n2")._submit(admin_requests.Transfer(), soon(), forwarded=True)


def test_a_target_is_the_configuration_or_it_is_not() -> None:
    configuration = World().replicas["n1"].raft.configuration
    assert matches_targets(configuration, WHOLE)
    assert not matches_targets(configuration, WHOLE[:2])
    assert not matches_targets(configuration, [*WHOLE[:2], replace(WHOLE[2], address="x:1")])
    assert not matches_targets(configuration, [*WHOLE[:2], replace(WHOLE[2], voter=False)])
    assert not matches_targets(configuration, [*WHOLE[:2], replace(WHOLE[2], http_address="h:1")])
