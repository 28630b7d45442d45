"""What a cluster with a witness does in each situation that the manual lists."""

from __future__ import annotations

import random

import pytest

from anchor.raft import WitnessState
from tests.simulation.faults.witness import ChangeWitness, Loss, LostRecord
from tests.simulation.scenarios.witness_scenario import (
    FAILOVER_MS,
    LONG_MS,
    assert_unavailable,
    block_witness,
    degrade,
    holders,
    read,
    start_write,
    stored_data,
    with_witness,
    write,
)

EITHER_NODE = pytest.mark.parametrize(("failed", "survivor"), [("n1", "n2"), ("n2", "n1")])


def test_every_write_is_on_both_disks_and_none_touches_the_witness():
    with with_witness() as scenario:
        before = scenario.counts.copy()
        for number in range(20):
            write(scenario, f"n{1 + number % 2}", str(number))
            index = scenario.cluster.committed.last_index
            assert all(node.disk.durable.last_index >= index for node in scenario.cluster.members())
            assert read(scenario, "n2") == str(number)
        for request in ("witness: read", "witness: swap"):
            assert scenario.counts[request] == before[request]


def test_witness_outage_changes_no_latency_and_no_election():
    def run(*, has_outage):
        with with_witness() as scenario:
            if has_outage:
                block_witness(scenario, "n1", "n2")
            latencies = []
            for number in range(16):
                latencies.append(write(scenario, f"n{1 + number % 2}", str(number)))
                scenario.run_for(LONG_MS / 16)
            leader = scenario.node("n1")
            assert leader.has_lease()
            expected = WitnessState.UNREACHABLE if has_outage else WitnessState.OK
            assert leader.raft.witness.state is expected
            leader.do(leader.raft.transfer_leadership, "n2")
            latencies.append(write(scenario, "n1", "transferred"))
            assert scenario.node("n2").is_leader
            for node in scenario.cluster.members():
                node.crash()
                node.start()
            latencies.append(write(scenario, "n1", "restarted"))
            return latencies, scenario.cluster.leader().raft.term

    assert run(has_outage=True) == run(has_outage=False)


@EITHER_NODE
@pytest.mark.parametrize(("fault", "latency_ms"), [("crash", 10.0), ("pause", 300.0)])
def test_survivor_serves_within_five_seconds(failed, survivor, fault, latency_ms):
    with with_witness(latency_ms=latency_ms) as scenario:
        getattr(scenario.node(failed), fault)()
        write(scenario, survivor, "degraded", within_ms=FAILOVER_MS)
        assert read(scenario, survivor) == read(scenario, survivor, lease=True) == "degraded"
        assert scenario.node(survivor).raft.sole_holders == holders(scenario) == {survivor}


def test_exactly_one_node_serves_when_the_link_fails():
    with with_witness() as scenario:
        scenario.connect()
        clients = {i: start_write(scenario, i, f"through {i}") for i in ("n1", "n2")}
        scenario.run_for(FAILOVER_MS)
        (winner,) = [i for i, client in clients.items() if client.response()]
        (loser,) = clients.keys() - {winner}
        assert_unavailable(scenario, loser)
        assert scenario.node(loser).raft.witness.awaited == (winner,)
        assert write(scenario, winner, "still serving") < 20.0


@EITHER_NODE
def test_node_that_reaches_the_witness_serves_when_the_link_fails(failed, survivor):
    with with_witness() as scenario:
        scenario.connect()
        block_witness(scenario, failed)
        write(scenario, survivor, "degraded")
        assert_unavailable(scenario, failed)


@EITHER_NODE
def test_node_without_its_partner_and_the_witness_takes_no_writes(failed, survivor):
    with with_witness() as scenario:
        block_witness(scenario, survivor)
        scenario.node(failed).crash()
        assert_unavailable(scenario, survivor)
        scenario.cluster.witness.heal()
        write(scenario, survivor, "the witness is back")


@EITHER_NODE
def test_recorded_survivor_no_longer_needs_the_witness(failed, survivor):
    with with_witness() as scenario:
        degrade(scenario, failed, survivor)
        block_witness(scenario, survivor)
        scenario.run_for(LONG_MS)
        assert write(scenario, survivor, "alone") < 20.0
        assert read(scenario, survivor) == "alone"
        assert scenario.node(survivor).has_lease()


@EITHER_NODE
def test_failed_node_returns_and_can_take_over(failed, survivor):
    with with_witness(snapshot_entries=15) as scenario:
        degrade(scenario, failed, survivor)
        for number in range(40):
            write(scenario, survivor, str(number))
            scenario.run_for(10.0)
        scenario.node(failed).start()
        scenario.until(lambda: not holders(scenario), within_ms=FAILOVER_MS)
        assert scenario.counts["snapshot installed"]
        scenario.node(survivor).crash()
        scenario.until(lambda: holders(scenario) == {failed}, within_ms=FAILOVER_MS)
        assert read(scenario, failed) == "39"


@EITHER_NODE
def test_stale_node_alone_never_leads_and_names_the_node_it_waits_for(failed, survivor):
    with with_witness() as scenario:
        degrade(scenario, failed, survivor)
        scenario.node(survivor).crash()
        stale, record, elections = (
            scenario.node(failed),
            stored_data(scenario),
            scenario.counts["leader elected"],
        )
        stale.start()
        assert_unavailable(scenario, failed)
        assert stale.raft.witness.awaited == (survivor,)
        assert (stored_data(scenario), scenario.counts["leader elected"]) == (record, elections)
        scenario.node(survivor).start()
        write(scenario, failed, "together again")
        assert stale.raft.witness.awaited == ()


def test_survivor_restarts_alone():
    with with_witness() as scenario:
        degrade(scenario)
        scenario.node("n1").crash()
        scenario.node("n1").start()
        scenario.until(scenario.established_leader, within_ms=FAILOVER_MS)
        assert read(scenario, "n1") == "without n2"


@pytest.mark.parametrize("loss", Loss)
def test_lost_record_is_neither_trusted_nor_recreated_until_a_reset(loss):
    with with_witness() as scenario:
        cluster, rng = scenario.cluster, random.Random(0)
        degrade(scenario)
        scenario.node("n2").start()
        scenario.run_for(2000.0)
        LostRecord(0, duration_ms=1e9, loss=loss).inject(cluster, rng)
        lost = stored_data(scenario)
        scenario.until(
            lambda: {node.raft.witness.state.value for node in cluster.members()} == {loss.value},
            within_ms=5100.0,
        )
        assert write(scenario, "n2", "both are up") < 20.0
        for node in cluster.members():
            node.crash()
        scenario.node("n2").start()
        assert_unavailable(scenario, "n2")
        scenario.node("n1").start()
        write(scenario, "n1", "both are up again")
        assert stored_data(scenario) == lost
        ChangeWitness(0, duration_ms=1000.0).inject(cluster, rng)
        scenario.until(lambda: scenario.counts["witness: replaced"], within_ms=1000.0)
        degrade(scenario, failed="n1", survivor="n2")


@pytest.mark.parametrize("failed", ["n1 n2", "n3 n4"])
def test_two_plus_two_survives_the_loss_of_either_site(failed):
    with with_witness(voters=4) as scenario:
        survivors = scenario.cluster.nodes.keys() - set(failed.split())
        for node_id in failed.split():
            scenario.node(node_id).crash()
        write(scenario, max(survivors), "degraded")
        assert holders(scenario) == survivors
        scenario.node(max(survivors)).crash()
        assert_unavailable(scenario, min(survivors))


def test_two_plus_two_needs_no_witness_for_one_failure():
    with with_witness(voters=4) as scenario:
        scenario.node("n1").crash()
        write(scenario, "n2", "three of four")
        scenario.run_for(3000.0)
        assert not holders(scenario)
