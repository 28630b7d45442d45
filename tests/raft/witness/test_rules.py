"""One test for each safety rule in :mod:`anchor.raft.witness`."""

from __future__ import annotations

from dataclasses import replace

import pytest

from anchor.raft import Role, WitnessRecord
from tests.support.raft.network import between
from tests.support.raft.witness_harness import REQUEST_TIMEOUT, TIMEOUT, WitnessCluster


@pytest.fixture
def cluster():
    return WitnessCluster()


def test_the_witness_votes_once_per_term(cluster):
    cluster["n1"].raft.step_down()
    cluster.isolate("n1")
    cluster.unserved.add("n2")
    cluster.await_swap("n1")
    cluster.await_swap("n2")
    assert cluster["n1"].raft.term == cluster["n2"].raft.term
    cluster.serve(cluster["n1"])
    cluster.serve(cluster["n2"])
    cluster.unserved.remove("n2")
    cluster.run(2)
    assert cluster.leaders() == ["n1"]
    assert cluster.record.voted_for == "n1"


def test_a_vote_from_an_earlier_election_elects_nobody(cluster):
    cluster.crash("n1")
    cluster.await_swap("n2")
    raft = cluster["n2"].raft
    raft.become_follower(raft.term, None)
    raft.become_candidate()
    cluster.serve(cluster["n2"])
    assert raft.role is Role.CANDIDATE


def test_a_candidate_asks_only_once_its_own_vote_is_durable(cluster):
    cluster.crash("n1")
    cluster["n2"].auto_persist = False
    cluster.run_until(lambda: cluster["n2"].raft.role is Role.CANDIDATE)
    cluster["n2"].raft.witness.refresh()
    cluster.run(2)
    assert cluster.record.voted_for is None


def test_a_member_that_has_the_floor_still_needs_a_holder(cluster):
    cluster.degrade()
    assert cluster["n2"].raft.last_log_index == cluster.record.floor[1]
    cluster.crash("n1")
    cluster.restart("n2")
    assert cluster.stays_without_leader()


def test_a_log_below_the_floor_gets_no_vote(cluster):
    cluster.degrade()
    record = cluster.record
    cluster.data = record.with_holders(record.term, cluster["n1"].raft.commit_index, ()).encode()
    cluster.crash("n1")
    cluster.restart("n2")
    assert cluster.stays_without_leader()


def test_a_log_of_a_later_term_needs_no_vote_of_a_holder(cluster):
    cluster.degrade()
    cluster.refused.update(cluster.servers)
    cluster.restart("n2")
    cluster["n1"].transfer_leadership("n2")
    cluster.run_until(lambda: cluster.can_commit("n2") if cluster["n2"].is_leader else False)
    cluster.crash("n1", "n2")
    cluster.restart("n2")
    cluster.refused.clear()
    assert cluster.record.holder_ids == ("n1",)
    cluster.run_until(lambda: cluster.can_commit("n2"))


def test_a_deposed_leader_does_not_record_holders(cluster):
    cluster.isolate("n1")
    cluster.unserved.add("n1")
    while not cluster["n2"].raft.sole_holders:
        cluster.tick(only=["n2"])
        cluster.deliver()
    cluster.run_until(lambda: cluster["n1"].witness_requests)
    cluster.serve(cluster["n1"])
    assert not cluster["n1"].witness_requests
    assert cluster.leaders() == ["n2"]


def test_a_leader_s_write_raises_the_term():
    voted = WitnessRecord("w", "c", term=2, voted_for="n2")
    written = voted.with_holders(3, 7, [("n1", 0)])
    assert (written.term, written.voted_for, written.floor) == (3, None, (3, 7))
    assert voted.with_holders(2, 7, []).voted_for == "n2"


def test_holders_count_only_once_the_swap_is_confirmed(cluster):
    cluster.crash("n2")
    request = cluster.await_swap("n1")
    cluster.run()
    assert not cluster.can_commit("n1")
    cluster["n1"].raft.witness.on_swapped(request.number, is_swapped=False)
    assert not cluster.can_commit("n1")


def test_a_lost_response_is_followed_by_another_write(cluster):
    cluster.crash("n2")
    request = cluster.await_swap("n1")
    assert cluster.swap(request)
    cluster["n1"].raft.witness.on_error(request.number, "connection reset")
    cluster.unserved.clear()
    cluster.run_until(lambda: cluster["n1"].raft.sole_holders)
    assert cluster.record.version > WitnessRecord.decode(request.data).version


def test_the_response_to_an_abandoned_request_confirms_no_other(cluster):
    cluster.crash("n2")
    first = cluster.await_swap("n1")
    cluster["n1"].witness_requests.clear()
    cluster["n1"].raft.witness.on_error(first.number, "connection reset")
    cluster.await_swap("n1")
    cluster["n1"].raft.witness.on_swapped(first.number, is_swapped=True)
    cluster["n1"].raft.witness.on_error(first.number, "late")
    assert cluster.leaders() == ["n1"]
    assert not cluster.can_commit("n1")
    assert cluster["n1"].raft.witness.error == "connection reset"


def test_holders_of_an_earlier_term_do_not_count(cluster):
    cluster.isolate("n1")
    cluster.unserved.add("n2")
    cluster.await_swap("n1")
    cluster.heal()
    raft = cluster["n1"].raft
    raft.step_down()
    cluster.elect("n1")
    cluster.isolate("n1")
    raft.expect_response("n2")
    cluster.serve(cluster["n1"])
    assert cluster.record.holder_ids == ("n1",)
    assert not raft.sole_holders


def test_holders_no_longer_count_once_another_swap_is_issued(cluster):
    cluster.degrade()
    cluster.restart("n2")
    late = cluster.await_swap("n1")
    cluster["n1"].witness_requests.clear()
    cluster.crash("n2")
    cluster.run(TIMEOUT)
    assert not cluster.can_commit("n1")
    cluster.unserved.clear()
    cluster.run_until(lambda: cluster["n1"].raft.sole_holders, max_ticks=2 * REQUEST_TIMEOUT)
    assert not cluster.swap(late)


def test_an_entry_needs_all_holders():
    cluster = WitnessCluster(4)
    cluster.degrade("n3", "n4")
    cluster["n2"].auto_persist = False
    assert not cluster.can_commit("n1")


def test_the_floor_is_durable_on_the_holders_before_it_is_recorded(cluster):
    cluster.crash("n1")
    cluster.await_swap("n2")
    cluster["n2"].auto_persist = False
    cluster.unserved.clear()
    cluster.run(TIMEOUT)
    cluster.crash("n2")
    cluster["n2"].auto_persist = True
    cluster.restart("n2")
    cluster.run_until(lambda: cluster.can_commit("n2"))


def test_the_holders_stay_until_a_majority_has_the_floor(cluster):
    cluster.degrade()
    cluster.crash("n1")
    cluster.restart("n1")
    cluster.run_until(cluster.leaders)
    cluster.run(2)
    assert cluster.record.holder_ids == ("n1",)


def test_a_holder_is_a_data_directory_and_not_a_name(cluster):
    cluster.degrade()
    target = cluster["n1"].raft.configuration
    members = {i: replace(member, incarnation=7) for i, member in target.members.items()}
    cluster.change(replace(target, members=members))
    assert cluster.record.holders == (("n1", 0),)
    record = cluster.record
    cluster.data = record.with_holders(record.term, record.floor[1], [("n1", 6)]).encode()
    cluster.crash("n1")
    cluster.restart("n1")
    assert cluster.stays_without_leader()


def test_the_holders_confirm_reads_and_renew_the_lease():
    cluster = WitnessCluster(4)
    index = cluster.degrade("n3", "n4")
    leader = cluster["n1"]
    cluster.run(3 * TIMEOUT)
    assert leader.raft.lease_valid()
    cluster.network.hold(between("n2"))
    cluster.invariants.reads.on_request(leader, "read")
    leader.read_index("read")
    cluster.deliver()
    assert not leader.reads
    cluster.network.release()
    cluster.deliver()
    assert [(read.context, read.index) for read in leader.reads] == [("read", index)]


def test_a_lease_from_the_holders_ends_with_their_use(cluster):
    cluster.degrade()
    cluster.restart("n2")
    leader = cluster["n1"]
    while leader.raft.sole_holders:
        cluster.deliver()
        assert leader.raft.lease_valid()
        leader.tick()
    assert not leader.raft.lease_valid()
    cluster.run(2)
    assert leader.raft.lease_valid()
