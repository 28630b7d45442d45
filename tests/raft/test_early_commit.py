"""When a leader offers its durable index, and what the offer means for commits and reads."""

from __future__ import annotations

from dataclasses import replace

import pytest

from anchor.raft import AppendEntries, AppendEntriesResponse, FreeSpace
from tests.support.raft.harness import Cluster, configuration
from tests.support.raft.server import OPTIONS

TIMEOUT_TICKS = OPTIONS.election_timeout_ticks


def offering(voters: int = 3, **arguments) -> Cluster:
    """Return a cluster that n1 leads without a lease. The test completes each fsync."""
    cluster = Cluster(voters, options=replace(OPTIONS, lease_idle_timeouts=5), **arguments)
    cluster.elect("n1")
    cluster.run(TIMEOUT_TICKS)
    for server in cluster.up():
        server.auto_persist = False
    return cluster


def propose_for(cluster: Cluster, waiter: str, *syncs: str) -> int:
    """Replicate an entry, complete these members' fsyncs in order, and lose all responses."""
    index = cluster["n1"].propose(b"x").last_index
    cluster["n1"].raft.notify_on_commit(waiter, index)
    for member_id in syncs:
        cluster.deliver(lambda message: message.sender == "n1")
        cluster[member_id].persist()
    cluster.deliver(lambda message: message.sender == "n1")
    cluster.network.drop(lambda message: message.recipient == "n1")
    return index


def commits_early(cluster: Cluster, follower: str = "n2") -> bool:
    index = propose_for(cluster, follower, "n1", follower)
    return cluster[follower].raft.commit_index == index


def read_indexes(cluster: Cluster) -> list[int]:
    return [read.index for read in cluster["n1"].reads]


@pytest.mark.parametrize("syncs", [("n1", "n2"), ("n2", "n1"), ("n1",), ("n2",)], ids=str)
def test_a_follower_commits_after_both_fsyncs(syncs):
    cluster = offering()
    index = propose_for(cluster, "n2", *syncs)
    assert (cluster["n2"].raft.commit_index == index) is (len(syncs) == 2)
    assert cluster["n1"].raft.commit_index < index


def test_the_offer_replaces_the_commit_update():
    cluster = offering()
    cluster.network.take_sent()
    cluster["n1"].raft.notify_on_commit("n2", cluster["n1"].propose(b"x").last_index)
    cluster.settle()
    sent = cluster.network.take_sent()
    assert [m.recipient for m in sent if type(m) is AppendEntries] == ["n2", "n3", "n2"]
    assert [m.sender for m in sent if type(m) is AppendEntriesResponse] == ["n2", "n3"]


def test_an_offer_includes_the_later_entries_of_the_same_round():
    cluster = offering()
    own = cluster["n1"].propose(b"from n2").last_index
    cluster["n1"].raft.notify_on_commit("n2", own)
    last = propose_for(cluster, "n3", "n1", "n2")
    assert cluster["n1"].raft.commit_index < own < last == cluster["n2"].raft.commit_index


def test_an_eager_follower_gets_offers_for_the_entries_of_others():
    cluster = offering()
    cluster["n3"].raft.set_eager(True)
    cluster.run(TIMEOUT_TICKS)
    first = cluster["n1"].propose(b"first").last_index
    cluster["n1"].persist()
    index = propose_for(cluster, "", "n1", "n2", "n3")
    assert cluster["n2"].raft.commit_index < first < index == cluster["n3"].raft.commit_index


def test_five_voters_and_learners_get_no_offers():
    assert not commits_early(offering(5))
    assert not commits_early(offering(learners=["n4"]), "n4")
    assert commits_early(offering(learners=["n4"]))


@pytest.mark.parametrize("cause", ["lease", "withheld", "change", "silent", "hung", "low", "limit"])
def test_no_follower_commits_early(cause):
    cluster = offering(learners=["n4"])
    leader = cluster["n1"].raft
    match cause:
        case "lease":
            leader.use_lease()
        case "withheld":
            leader.propose([b"revocation"])
            leader.withhold_offers()
        case "change":
            leader.propose_configuration(configuration(["n1", "n2", "n3"]))
        case "silent":
            cluster.isolate("n3")
        case "hung":
            propose_for(cluster, "", "n1", "n2")
        case "low":
            cluster["n3"].raft.set_free_space(FreeSpace.LOW)
        case "limit":
            cluster["n2"].raft.log.limit_acknowledgements(is_limited=True)
    cluster.run(TIMEOUT_TICKS if cause in {"silent", "hung", "low"} else OPTIONS.heartbeat_ticks)
    assert not commits_early(cluster)


def test_offers_resume_after_a_false_alarm():
    cluster = offering()
    cluster.isolate("n3")
    cluster.run(TIMEOUT_TICKS)
    cluster.heal()
    cluster.run(2 * OPTIONS.heartbeat_ticks)
    assert commits_early(cluster)


def test_a_read_waits_for_an_offer_that_a_silent_follower_may_have_taken():
    cluster = offering()
    index = propose_for(cluster, "n2", "n1", "n2")
    cluster.isolate("n2")
    cluster["n1"].raft.use_lease()
    cluster.invariants.reads.on_request(cluster["n1"], "r")
    cluster["n1"].read_index("r")
    cluster.run(OPTIONS.heartbeat_ticks)
    assert read_indexes(cluster) == []
    assert not cluster["n1"].raft.lease_valid()
    cluster.settle()
    assert read_indexes(cluster) == [index]
    assert cluster["n1"].raft.lease_valid()


def test_reads_that_an_open_offer_blocks_do_not_accumulate():
    cluster = offering()
    propose_for(cluster, "n2", "n1")
    cluster.isolate("n2")
    cluster.invariants.reads.on_request(cluster["n1"], "r")
    cluster["n1"].read_index("r")
    cluster.run(TIMEOUT_TICKS - 1)
    assert not cluster["n1"].aborted_reads
    cluster.run(2 * TIMEOUT_TICKS)
    assert cluster["n1"].is_leader
    assert cluster["n1"].aborted_reads == ["r"]


def test_a_read_skips_an_offer_that_the_follower_has_not_taken():
    cluster = offering()
    index = propose_for(cluster, "n2", "n1")
    assert cluster["n1"].raft.commit_bound == index
    cluster.invariants.reads.on_request(cluster["n1"], "r")
    cluster["n1"].read_index("r")
    cluster.deliver()
    assert read_indexes(cluster) == [index - 1]


def test_the_bound_of_a_follower_survives_its_restart():
    cluster = offering()
    index = propose_for(cluster, "n2", "n1", "n2")
    cluster.crash("n2")
    cluster.restart("n2")
    heartbeat = AppendEntries(cluster["n1"].raft.term, "n1", "n2", 0, 0, (), 0, 1, 1)
    cluster["n2"].step(heartbeat)
    response = cluster.network.take_sent()[-1]
    assert (response.match_index, response.commit_bound) == (0, index)
