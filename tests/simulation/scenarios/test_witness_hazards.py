"""Witness scenarios with slow storage, bad disks, leases and membership changes."""

from __future__ import annotations

import random

import pytest

from anchor.raft import FreeSpace, WitnessRecord
from tests.simulation.faults.admin import ChangeMembers
from tests.simulation.faults.witness import OTHER_LOCATION, ChangeWitness, Loss, LostRecord
from tests.simulation.scenarios.witness_scenario import (
    FAILOVER_MS,
    assert_unavailable,
    block_witness,
    degrade,
    holders,
    read,
    record_of,
    start_read,
    start_write,
    with_witness,
    write,
)


def change_voters(scenario, *voters):
    changes = scenario.counts["members changed"]
    ChangeMembers(0, duration_ms=3000.0, voters=voters).inject(scenario.cluster, random.Random(0))
    scenario.until(lambda: scenario.counts["members changed"] > changes, within_ms=3000.0)


@pytest.mark.parametrize(("failed", "survivor"), [("n1", "n2"), ("n2", "n1")])
def test_witness_with_one_second_of_latency_delays_only_the_failover(failed, survivor):
    """A new leader needs five round trips, after a periodic read that is still outstanding."""
    with with_witness(1, latency_ms=1000.0) as scenario:
        term = scenario.node(survivor).raft.term
        scenario.node(failed).crash()
        write(scenario, survivor, "degraded", within_ms=8000.0)
        assert scenario.node(survivor).raft.term <= term + 1
        assert write(scenario, survivor, "no slower") < 20.0


def test_leader_continues_alone_while_the_followers_disk_hangs():
    with with_witness() as scenario:
        end = scenario.node("n2").sync_ms.override(12_000.0)  # a sync takes at least half of this
        write(scenario, "n1", "degraded")
        assert holders(scenario) == {"n1"}
        end()
        swaps = scenario.counts["witness: swap"]
        for number in range(10):  # heartbeats alone do not make the follower count again
            assert write(scenario, "n1", str(number)) < 20.0
            scenario.run_for(300.0)
        assert scenario.counts["witness: swap"] == swaps
        scenario.until(lambda: not holders(scenario), within_ms=20_000.0)


@pytest.mark.parametrize("space", [FreeSpace.LOW, FreeSpace.VOTES_ONLY, FreeSpace.NONE])
def test_leader_continues_alone_while_the_followers_disk_is_full(space):
    with with_witness() as scenario:
        follower = scenario.node("n2")
        follower.do(follower.raft.set_free_space, space)
        scenario.run_for(200.0)
        write(scenario, "n1", "degraded")
        assert holders(scenario) == {"n1"}
        follower.do(follower.raft.set_free_space, FreeSpace.PLENTY)
        scenario.until(lambda: not holders(scenario), within_ms=FAILOVER_MS)


def test_follower_takes_over_while_the_leaders_disk_hangs():
    with with_witness() as scenario:
        scenario.node("n1").sync_ms.override(24_000.0)
        write(scenario, "n2", "degraded", within_ms=10_000.0)
        assert holders(scenario) == {"n2"}
        scenario.node("n1").crash()


@pytest.mark.parametrize("loses_response", [False, True])
def test_lease_of_a_degraded_leader_ends_with_the_restoration(loses_response):
    """Once the record names no holders, the follower can win, whether or not the leader knows."""
    with with_witness(latency_ms=100.0) as scenario:
        old, new = scenario.node("n1"), scenario.node("n2")
        degrade(scenario)
        assert old.has_lease()
        new.start()
        scenario.until(lambda: old.swaps_in_flight)
        scenario.connect()
        block_witness(scenario, "n1")
        scenario.cluster.witness.blocked_responses["n1"] += loses_response
        scenario.until(lambda: not holders(scenario))
        assert old.is_leader
        assert not old.raft.sole_holders
        scenario.until(lambda: new.is_leader, within_ms=FAILOVER_MS)
        assert not old.has_lease()
        write(scenario, "n2", "new")
        reader = start_read(scenario, "n1", lease=True)
        scenario.run_for(500.0)
        assert reader.response() is None


def test_late_restoration_cannot_undo_a_newer_degradation():
    with with_witness() as scenario:
        leader, storage = scenario.node("n1"), scenario.cluster.witness
        degrade(scenario)
        delayed = []
        leader.access_witness = lambda request: (
            delayed.append(request) if request.data else storage.access(leader, request)
        )
        scenario.node("n2").start()
        scenario.until(lambda: delayed)
        del leader.access_witness
        assert not WitnessRecord.decode(delayed[0].data).holders
        scenario.node("n2").crash()
        write(scenario, "n1", "degraded again")
        storage.access(leader, delayed[0])
        scenario.until(lambda: scenario.counts["witness: conflict"], within_ms=100.0)
        assert holders(scenario) == {"n1"}
        leader.crash()
        scenario.node("n2").start()
        assert_unavailable(scenario, "n2")


def test_leader_does_not_commit_alone_before_its_swap_is_confirmed():
    with with_witness() as scenario:
        leader = scenario.node("n1")
        scenario.node("n2").crash()
        writer = start_write(scenario, "n1", "degraded")
        scenario.until(lambda: leader.swaps_in_flight)
        scenario.cluster.witness.blocked_responses["n1"] += 1
        scenario.run_for(FAILOVER_MS)
        assert holders(scenario) == {"n1"}
        assert writer.response() is None
        scenario.cluster.witness.heal()
        scenario.until(writer.response)


@pytest.mark.parametrize("loss", Loss)
def test_degraded_leader_stops_only_if_the_record_could_elect_another(loss):
    with with_witness() as scenario:
        leader = scenario.node("n1")
        degrade(scenario, failed="n1", survivor="n2")  # so that both can detect a rollback
        leader.start()
        scenario.until(lambda: leader.disk.witness_memory[0].version > 1 and not holders(scenario))
        degrade(scenario)
        LostRecord(0, duration_ms=1e9, loss=loss).inject(scenario.cluster, random.Random(0))
        scenario.until(lambda: leader.raft.witness.state.value == loss.value, within_ms=1100.0)
        scenario.run_for(100.0)
        writer = start_write(scenario, "n1", "after the loss")
        scenario.run_for(500.0)
        assert bool(writer.response()) == (loss in {Loss.DELETED, Loss.DAMAGED})


def test_removed_stale_node_never_leads_after_the_survivor_has_a_new_partner():
    """It still has the old configuration, and the record no longer names holders."""
    with with_witness(spares=1) as scenario:
        degrade(scenario)
        change_voters(scenario, "n1", "n3")
        scenario.until(lambda: not holders(scenario))
        scenario.connect("n1 n3")
        stale, record = scenario.node("n2"), record_of(scenario)
        stale.start()
        assert stale.raft.configuration.voters == {"n1", "n2"}
        assert_unavailable(scenario, "n2")
        assert record_of(scenario) == record
        degrade(scenario, failed="n1", survivor="n3")


def test_stale_node_cannot_use_a_witness_that_was_replaced():
    """The old record remains, and nobody updates it any more."""
    with with_witness(spares=1) as scenario:
        scenario.connect("n1 n3")
        degrade(scenario)
        change_voters(scenario, "n1", "n3")
        change = ChangeWitness(0, duration_ms=3000.0, location=OTHER_LOCATION)
        change.inject(scenario.cluster, random.Random(0))
        scenario.until(lambda: scenario.counts["witness: replaced"])
        scenario.node("n2").start()
        assert_unavailable(scenario, "n2")


@pytest.mark.parametrize("voters", [("n1",), ("n1", "n3"), ("n1", "n2", "n3")])
def test_degraded_leader_changes_the_voters_without_downtime(voters):
    with with_witness(spares=1) as scenario:
        degrade(scenario)
        change = ChangeMembers(0, duration_ms=3000.0, voters=voters)
        change.inject(scenario.cluster, random.Random(0))
        for number in range(20):
            assert write(scenario, "n1", str(number)) < 200.0
            scenario.run_for(20.0)
        assert scenario.counts["members changed"]
        scenario.until(lambda: not holders(scenario), within_ms=FAILOVER_MS)
        write(scenario, "n1", "changed")
        assert read(scenario, voters[-1]) == "changed"
