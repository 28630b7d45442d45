"""The record of voters that were removed automatically."""

from tests.node.membership.harness import membership_of, run_during, soon
from tests.replica.replicas import World


def test_a_vacancy_outlasts_the_leader_until_an_operator_confirms_the_removal():
    world = World()
    world.elect("n1")
    remover = membership_of(world, "n1")._remover
    run_during(world, lambda: remover.remove("n3", soon(), forwarded=True, leave_vacancy=True))
    raft = world.elect("n2").raft
    assert raft.committed_configuration.vacancies == ("n3",)
    run_during(world, lambda: membership_of(world, "n2").remove_member("n3", 5))
    assert raft.committed_configuration.vacancies == ()
