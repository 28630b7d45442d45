"""Log scenarios: entries from old terms, failover, power loss and snapshots."""

from __future__ import annotations

import pytest

from tests.simulation.scenarios.scenario import Scenario, scripted
from tests.simulation.world.disk import WRITES_PER_FLUSH
from tests.simulation.world.node import Node
from tests.support.linearizability import Outcome
from tests.support.scale import scaled

SEEDS = pytest.mark.parametrize("seed", range(scaled(3)))


@SEEDS
def test_old_term_entry_is_not_committed_by_counting_replicas(seed: int) -> None:
    """Paper, Figure 8: the reason for §5.4.2, and a classic implementation bug."""
    with scripted(seed, voters=5) as scenario:
        first = scenario.establish_leader("n1")
        writer = scenario.add_client()
        # (a) An entry reaches only n2. It is large, so it is sent in a message of its own.
        scenario.connect("n1 n2")
        writer.put("n1", "x" * 500)
        index = first.raft.last_log_index + 1
        both = [first, scenario.node("n2")]
        scenario.until(lambda: all(node.disk.durable.last_index == index for node in both))
        term = first.raft.term
        first.crash()
        # (b) n5 is elected without it and appends another entry at that index.
        scenario.connect("n3 n4 n5")
        other = scenario.elect("n5")
        scenario.connect()
        scenario.until(lambda: other.disk.durable.last_index == index)
        other.crash()
        # (c) n1 is re-elected and replicates the entry to n3, so a majority has it.
        first.start()
        scenario.connect("n1 n2 n3")
        scenario.elect("n1")
        scenario.until(lambda: first.raft.progress["n3"].match_index == index)
        scenario.connect()
        holders = [
            n for n in scenario.cluster.nodes.values() if n.disk.durable.contains(index, term)
        ]
        assert len(holders) == 3
        assert first.raft.commit_index < index
        # (d) n5 can still be elected, and overwrites it.
        first.crash()
        other.start()
        scenario.connect("n3 n4 n5")
        scenario.elect("n5")
        scenario.until(lambda: not scenario.node("n3").disk.written.contains(index, term))


@SEEDS
def test_leader_without_quorum_acknowledges_no_write(seed: int) -> None:
    """Jepsen found acknowledged writes lost this way in Redis Sentinel and MongoDB."""
    with scripted(seed) as scenario:
        old = scenario.establish_leader("n1")
        scenario.connect("n1", "n2 n3")
        lost, kept = scenario.add_client(), scenario.add_client()
        lost.put("n1", "lost")
        scenario.until(lambda: old.raft.last_log_index > old.raft.commit_index)
        index, term = old.raft.last_log_index, old.raft.term
        scenario.elect("n2")
        kept.put_all(scenario, "n3", "kept")
        assert old.disk.written.contains(index, term)
        assert lost.response() is None
        scenario.connect_all()
        scenario.until(lambda: not old.disk.written.contains(index, term))
        # it was proposed again, or its outcome is unknown
        scenario.until(lambda: lost.request is None)


@SEEDS
def test_single_node_acknowledges_only_durable_writes(seed: int) -> None:
    """Before 3.5.5, etcd responded before the sync (etcd-io/etcd #14370)."""
    with scripted(seed, voters=1, sync_ms=300.0) as scenario:
        node = scenario.establish_leader("n1")
        writer = scenario.add_client()
        writer.put("n1", "unsynced")
        scenario.until(lambda: len(node.disk.queue) > 0)
        scenario.run_for(50.0)
        assert writer.response() is None
        node.crash()
        assert node.disk.written.last_index < node.raft.last_log_index  # lost in the crash
        node.start()
        scenario.until(writer.response)
        response = writer.response()
        assert response is not None
        assert response.outcome is Outcome.UNKNOWN


@SEEDS
def test_state_reverts_atomically_and_is_replayed_after_a_crash(seed: int) -> None:
    """In etcd 3.5.0 to 3.5.2, the applied index and the data diverged (etcd-io/etcd #13766)."""
    with scripted(seed, clients=4) as scenario:
        scenario.establish_leader("n1")
        for node in scenario.cluster.nodes.values():
            lose_unflushed_state(scenario, node)
        scenario.run_for(1000.0)


def lose_unflushed_state(scenario: Scenario, node: Node) -> None:
    """Crash a node so that it loses exactly what it applied since its last flush."""
    node.disk.flush()
    flushed, state = node.replica.machine.applied_index, node.disk.state
    enough = state.writes + WRITES_PER_FLUSH
    scenario.until(lambda: state.writes > enough and state.writes % WRITES_PER_FLUSH == 2)
    applied = node.replica.machine.applied_index
    node.crash()
    node.start()
    assert flushed < node.replica.machine.applied_index < applied


@SEEDS
def test_member_that_crashes_during_snapshot_install_gets_another_snapshot(seed: int) -> None:
    """In Dgraph, it stayed behind forever while the leader waited (etcd-io/etcd #10225)."""
    with scripted(seed) as scenario:
        leader, behind = scenario.establish_leader("n1"), scenario.node("n3")
        behind.crash()
        scenario.add_client().put_all(scenario, "n1", *(letter * 400 for letter in "abcdef"))
        leader.compact(tail=0)
        behind.start()
        scenario.until(lambda: behind.disk.is_installing)
        behind.crash()
        snapshot = behind.disk.snapshot()
        assert snapshot is None  # the installed snapshot was lost
        behind.start()  # no further write triggers replication
        scenario.until(lambda: scenario.is_caught_up(behind))
        assert behind.replica.machine.get(b"k0") is not None
