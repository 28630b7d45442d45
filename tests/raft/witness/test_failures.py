"""Which members serve after each kind of failure."""

from __future__ import annotations

import pytest

from anchor.raft import FreeSpace, NoSpace, Role, WitnessState
from tests.support.raft.witness_harness import CHECK, TIMEOUT, WitnessCluster


@pytest.fixture
def cluster():
    return WitnessCluster()


def test_a_healthy_pair_only_reads_the_witness_now_and_then(cluster):
    reads = cluster.reads
    for _ in range(CHECK):
        cluster.commit(b"x")
    assert cluster.reads - reads == 2 * cluster.options.heartbeat_ticks
    assert cluster.record.version == 1
    assert [server.raft.witness.state for server in cluster.up()] == [WitnessState.OK] * 2


@pytest.mark.parametrize("fault", ["unserved", "refused"])
def test_a_healthy_pair_commits_and_elects_without_the_witness(cluster, fault):
    getattr(cluster, fault).update(cluster.servers)
    cluster.run(2 * CHECK)
    assert cluster["n1"].raft.witness.state is WitnessState.UNREACHABLE
    assert cluster.can_commit("n1")
    cluster["n1"].raft.step_down()
    assert cluster.run_until(cluster.leaders) <= 2 * TIMEOUT


def test_the_leader_continues_without_its_follower(cluster):
    term = cluster["n1"].raft.term
    cluster.degrade()
    assert (cluster.record.holder_ids, cluster.record.term) == (("n1",), term)
    cluster.refused.add("n1")
    cluster.run(2 * CHECK)
    assert cluster.can_commit("n1")
    assert (cluster["n1"].raft.term, cluster.record.version) == (term, 2)


def test_the_follower_takes_over_from_its_leader(cluster):
    cluster.crash("n1")
    assert cluster.run_until(lambda: cluster["n2"].raft.sole_holders) <= 2 * TIMEOUT
    assert cluster.can_commit("n2")
    assert (cluster.record.voted_for, cluster.record.holder_ids) == ("n2", ("n2",))


def test_the_leader_stays_if_only_the_link_fails(cluster):
    cluster.isolate("n1")
    cluster.run(10 * TIMEOUT)
    assert cluster.leaders() == ["n1"]
    assert cluster.can_commit("n1")
    assert cluster["n2"].raft.witness.awaited == ("n1",)


def test_a_member_without_its_peer_and_the_witness_does_not_lead(cluster):
    cluster.crash("n2")
    cluster.refused.add("n1")
    cluster.run_until(lambda: not cluster.leaders())
    assert cluster.stays_without_leader()
    assert cluster["n1"].raft.witness.awaited == ()
    cluster.refused.clear()
    cluster.run_until(lambda: cluster.can_commit("n1"))


def test_a_stale_member_waits_for_the_holder(cluster):
    cluster.degrade()
    cluster.crash("n1")
    cluster.restart("n2")
    assert cluster["n2"].raft.witness.awaited == ()
    assert cluster.stays_without_leader()
    assert cluster["n2"].raft.witness.awaited == ("n1",)
    cluster.restart("n1")
    cluster.run_until(lambda: not cluster.record.holders)
    cluster.run_until(lambda: b"degraded" in cluster["n2"].commands)


def test_the_holder_is_elected_again_after_a_restart(cluster):
    cluster.degrade()
    cluster.crash("n1")
    cluster.restart("n1")
    cluster.run_until(lambda: cluster.can_commit("n1"))


def test_redundancy_returns_with_the_follower(cluster):
    index = cluster.degrade()
    cluster.restart("n2")
    cluster.run_until(lambda: not cluster.record.holders)
    assert cluster.record.floor == (cluster["n1"].raft.term, index)
    cluster["n2"].auto_persist = False
    assert not cluster.can_commit("n1")
    cluster["n2"].auto_persist = True
    cluster.crash("n1")
    cluster.run_until(lambda: cluster.can_commit("n2"))


def test_the_leader_returns_to_recorded_holders_without_the_witness(cluster):
    cluster.degrade()
    cluster.refused.add("n1")
    cluster.restart("n2")
    cluster.run_until(lambda: not cluster["n1"].raft.sole_holders)
    cluster.run(CHECK)
    cluster.degrade()
    assert cluster.record.version == 2


def test_a_follower_whose_disk_hangs_is_left_behind_until_it_keeps_up(cluster):
    cluster["n2"].auto_persist = False
    index = cluster["n1"].propose(b"x").last_index
    ticks = cluster.run_until(lambda: cluster["n1"].raft.commit_index == index)
    assert 2 * TIMEOUT <= ticks <= 2 * TIMEOUT + 2
    cluster["n1"].propose(b"y")
    cluster["n2"].persist(1)
    cluster.run(TIMEOUT + 2)
    cluster["n1"].propose(b"z")
    cluster.deliver()
    cluster["n2"].persist(1)
    cluster.run(TIMEOUT)
    assert cluster["n1"].raft.sole_holders == {"n1"}
    cluster["n2"].auto_persist = True
    cluster["n2"].persist()
    cluster.run_until(lambda: not cluster.record.holders)


@pytest.mark.parametrize("level", [FreeSpace.LOW, FreeSpace.VOTES_ONLY])
def test_a_follower_with_a_full_disk_is_left_behind(cluster, level):
    cluster["n2"].raft.set_free_space(level)
    cluster.run(TIMEOUT)
    assert cluster.can_commit("n1")
    cluster["n2"].raft.set_free_space(FreeSpace.PLENTY)
    cluster.run_until(lambda: not cluster.record.holders)


def test_two_full_disks_reject_writes_and_keep_their_redundancy(cluster):
    for server in cluster.up():
        server.raft.set_free_space(FreeSpace.LOW)
    cluster.run(TIMEOUT)
    with pytest.raises(NoSpace):
        cluster["n1"].propose(b"x")
    assert cluster.record.version == 1


def test_a_follower_that_is_reported_down_is_replaced_at_once(cluster):
    cluster.crash("n2")
    for server in cluster.servers.values():
        server.raft.expect_response("n2")
        server.raft.expect_response("unknown")
    cluster["n1"].settle()
    assert cluster.can_commit("n1")


def test_a_wrong_report_is_corrected_by_the_next_response(cluster):
    cluster["n1"].raft.expect_response("n2")
    cluster.run(TIMEOUT)
    assert not cluster["n1"].raft.sole_holders
    assert not cluster.record.holders


def test_a_late_swap_cannot_leave_a_healthy_follower_waiting(cluster):
    cluster.isolate("n1")
    late = cluster.await_swap("n1")
    cluster["n1"].witness_requests.clear()
    cluster["n1"].raft.witness.on_error(late.number, "connection reset")
    cluster.heal()
    cluster.unserved.clear()
    cluster.run(TIMEOUT)
    assert not cluster.swap(late)
    assert not cluster.record.holders


def test_the_witness_takes_no_part_in_an_election_while_both_are_up(cluster):
    cluster["n1"].raft.step_down()
    cluster.network.hold(lambda message: message.sender == "n2")
    cluster.run_until(lambda: cluster["n1"].raft.role is Role.PRE_CANDIDATE)
    cluster.network.release()
    cluster.run_until(cluster.leaders)
    cluster["n1"].transfer_leadership("n2")
    cluster.run(TIMEOUT)
    assert (cluster.leaders(), cluster.record.version) == (["n2"], 1)


def test_the_witness_does_not_soon_outvote_a_member_with_a_better_log(cluster):
    cluster["n1"].propose(b"only on n1")
    cluster.network.drop()
    cluster["n1"].raft.step_down()
    cluster["n1"].raft.set_reachable(False)
    assert cluster.run_until(cluster.leaders) >= 9 * TIMEOUT
    assert cluster.leaders() == ["n2"]


def test_a_degraded_site_transfers_leadership_through_the_witness():
    cluster = WitnessCluster(4)
    cluster.degrade("n3", "n4")
    cluster["n1"].transfer_leadership("n2")
    assert cluster.run_until(lambda: cluster["n2"].raft.sole_holders) < TIMEOUT


def test_a_candidate_waits_for_a_slow_witness(cluster):
    cluster.crash("n1")
    cluster.await_swap("n2")
    cluster.run(2 * TIMEOUT + 1)
    assert cluster["n2"].raft.role is Role.CANDIDATE
    cluster.serve(cluster["n2"])
    assert cluster.leaders() == ["n2"]


def test_a_leader_waits_for_a_slow_witness(cluster):
    cluster.crash("n2")
    cluster.await_swap("n1")
    cluster.run(2 * TIMEOUT + 1)
    cluster.serve(cluster["n1"])
    assert cluster.can_commit("n1")


def test_a_leader_steps_down_if_the_witness_can_be_read_but_not_written(cluster):
    cluster.crash("n2")
    leader = cluster["n1"]
    for _ in range(2 * TIMEOUT):
        if leader.is_leader:
            request = cluster.await_swap("n1")
            leader.witness_requests.clear()
            leader.raft.witness.on_error(request.number, "access denied")
    assert not leader.is_leader
    assert leader.raft.witness.error == "access denied"


@pytest.mark.parametrize("failed", [("n1", "n2"), ("n3", "n4")])
def test_two_plus_two_survives_the_loss_of_a_site(failed):
    cluster = WitnessCluster(4)
    cluster.degrade(*failed)
    assert set(cluster.record.holder_ids) == cluster.servers.keys() - failed
    cluster.restart(*failed)
    cluster.run_until(lambda: not cluster.record.holders)


def test_two_plus_two_changes_holders_when_one_fails_and_another_returns():
    cluster = WitnessCluster(4)
    cluster.degrade("n3", "n4")
    cluster.crash("n2")
    cluster.restart("n3")
    cluster.run_until(lambda: cluster.record.holder_ids == ("n1", "n3"))
    assert cluster.can_commit("n1")
    cluster.crash("n3")
    cluster.run_until(lambda: not cluster.leaders())
