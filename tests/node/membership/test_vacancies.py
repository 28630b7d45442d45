"""The record of voters that were removed automatically, and their return."""

from dataclasses import replace

import pytest

from anchor.node.membership.promotion import promotable
from anchor.replica.errors import MembershipError
from anchor.transport import TargetMember
from tests.node.membership.harness import NEW, join_request, membership_of, run_during, soon
from tests.support.node.replicas import World


def test_a_vacancy_outlasts_the_leader_until_an_operator_confirms_the_removal():
    world = World()
    world.elect("n1")
    remover = membership_of(world, "n1")._remover
    run_during(world, lambda: remover.remove("n3", soon(), forwarded=True, leave_vacancy=True))
    raft = world.elect("n2").raft
    assert raft.committed_configuration.vacancies == ("n3",)
    run_during(world, lambda: membership_of(world, "n2").remove_member("n3", 5))
    assert raft.committed_configuration.vacancies == ()


def change(world, raft, **fields):
    raft.propose_configuration(replace(raft.configuration, **fields))
    run_during(world, lambda: None)


@pytest.mark.parametrize("kept", [3, 2])
def test_a_list_of_members_ends_all_vacancies(kept):
    world = World()
    raft = world.elect("n1").raft
    change(world, raft, vacancies=("n4", "n5"))
    members = sorted(raft.configuration.members.items())[:kept]
    targets = [TargetMember(i, member.address) for i, member in members]
    membership = membership_of(world, "n1")
    run_during(world, lambda: membership.replace_members(targets, force=True, timeout_seconds=5))
    assert raft.committed_configuration.vacancies == ()


def test_a_flapping_member_rejoins_until_an_operator_removes_it():
    world = World()
    raft = world.elect("n1").raft
    change(world, raft, vacancies=("n4",))
    membership, request = (
        membership_of(world, "n1"),
        replace(join_request(incarnation=44), rejoin=True),
    )
    for _ in range(2):
        run_during(world, lambda: membership._adder.add(request, soon()))
        assert raft.committed_configuration.learners == {"n4"}
        membership.configuration_changed(raft.configuration)
        run_during(
            world,
            lambda: membership._remover.remove("n4", soon(), forwarded=True, leave_vacancy=True),
        )
        membership.configuration_changed(raft.configuration)
    run_during(world, lambda: membership.remove_member("n4", 5))
    restarted = membership_of(world, "n1")
    with pytest.raises(MembershipError, match="n4 was removed"):
        restarted._adder.add(request, soon())


def test_a_vacancy_that_ends_during_the_request_rejects_it(monkeypatch):
    world = World()
    raft = world.elect("n1").raft
    change(world, raft, vacancies=("n4",))
    adder = membership_of(world, "n1")._adder
    identify = adder.identify

    def identify_slowly(address):
        change(world, raft, vacancies=())
        return identify(address)

    monkeypatch.setattr(adder, "identify", identify_slowly)
    with pytest.raises(MembershipError, match="n4 was removed"):
        adder.add(replace(join_request(incarnation=44), rejoin=True), soon())


def test_a_learner_that_accepts_no_entry_is_not_promoted():
    world = World()
    raft = world.elect("n1").raft
    run_during(world, lambda: membership_of(world, "n1")._adder.add(join_request(), soon()))
    progress = raft.progress["n4"]
    progress.recently_active, progress.match_index = True, raft.configuration_index - 1
    assert promotable(raft) == []
    progress.match_index += 1
    assert promotable(raft) == ["n4"]


@pytest.mark.parametrize("seen", ["", "first", "second"])
def test_only_a_node_that_has_the_last_recovery_rejoins(monkeypatch, seen):
    world = World()
    raft = world.elect("n1").raft
    change(world, raft, vacancies=("n4",), recovery_id="second")
    adder = membership_of(world, "n1")._adder
    own = replace(raft.configuration, recovery_id=seen).encode()
    monkeypatch.setattr(
        adder, "identify", lambda _: replace(NEW, cluster_id="c", configuration=own)
    )
    request = replace(join_request(incarnation=44), rejoin=True)
    if seen == "second":
        run_during(world, lambda: adder.add(request, soon()))
        assert raft.committed_configuration.learners == {"n4"}
    else:
        with pytest.raises(MembershipError, match="recovered without n4"):
            adder.add(request, soon())
