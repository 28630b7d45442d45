"""Retry scenarios: duplicate writes and sessions that expire too early."""

from __future__ import annotations

import pytest

from anchor.fsm.encoding.batches import decode_batch
from anchor.raft import EntryKind
from tests.simulation.scenarios.scenario import Scenario, ScriptedClient, scripted
from tests.simulation.workloads.requests import Deduplication
from tests.simulation.world.node import Node
from tests.support.linearizability import Outcome
from tests.support.scale import scaled

SEEDS = pytest.mark.parametrize("seed", range(scaled(3)))


def commit_without_n3(scenario: Scenario, leader: Node) -> None:
    """Isolate n3 once the leader has its forwarded write, so that it cannot commit early."""
    index = leader.raft.last_log_index + 1
    scenario.until(lambda: leader.raft.last_log_index == index)
    scenario.connect("n1 n2")
    scenario.until(lambda: leader.raft.commit_index == index)


def lose_the_response(scenario: Scenario, leader: Node, writer: ScriptedClient) -> None:
    """Commit a write, and crash the client's node before it responds."""
    writer.put("n3", "first")
    commit_without_n3(scenario, leader)
    writer.suspend_retries()
    contacted = scenario.node("n3")
    contacted.crash()
    contacted.start()
    scenario.connect_all()


@SEEDS
@pytest.mark.parametrize("deduplication", [Deduplication.SESSION, Deduplication.KEY])
def test_retried_write_does_not_overwrite_a_later_one(
    seed: int, deduplication: Deduplication
) -> None:
    """Automatic retries in etcd clients cause lost updates (etcd-io/jetcd #1444)."""
    with scripted(seed) as scenario:
        leader, writer = scenario.establish_leader("n1"), scenario.add_client(deduplication)
        if deduplication is Deduplication.SESSION:
            writer.open_session("n1")
            scenario.until(lambda: writer.session)
        lose_the_response(scenario, leader, writer)
        leader.crash()
        scenario.elect("n2")
        scenario.add_client().put_all(scenario, "n2", "second")
        writer.retry_on("n3")
        scenario.until(writer.response)
        assert scenario.counts["replayed"] == 1
        stored = scenario.node("n3").replica.machine.get(b"k0")
        assert stored is not None
        assert stored.value == b"second"


@SEEDS
def test_batch_that_is_in_the_log_twice_is_applied_once(seed: int) -> None:
    """A batch that is proposed again after a failover may already be in the log (thesis §6.3)."""
    with scripted(seed) as scenario:
        leader, follower, writer = (
            scenario.establish_leader("n1"),
            scenario.node("n3"),
            scenario.add_client(),
        )
        writer.put("n3", "forwarded")
        commit_without_n3(scenario, leader)
        leader.crash()
        scenario.connect("n2 n3")
        scenario.elect("n2")
        scenario.until(writer.response)
        scenario.until(lambda: len(batches_in(follower)) == 2)
        assert len(set(batches_in(follower))) == 1


def batches_in(node: Node) -> list[tuple[int, int]]:
    """Return the origin and number of each client batch in a node's log."""
    entries = node.disk.written.entries
    batches = (decode_batch(e.payload) for e in entries if e.kind is EntryKind.COMMAND)
    return [(batch.origin, batch.number) for batch in batches if batch.origin]


@SEEDS
def test_leader_clock_jump_expires_no_session(seed: int) -> None:
    """A stalled etcd leader revoked all leases at once (etcd-io/etcd #15247)."""
    with scripted(seed, session_ttl_ms=5000) as scenario:
        leader, writer = scenario.establish_leader("n1"), scenario.add_client(Deduplication.SESSION)
        writer.open_session("n1")
        scenario.until(lambda: writer.session)
        for _ in range(3):
            clock_ms = leader.clock_ms()
            leader.jump_clock(60_000.0)
            assert leader.clock_ms() > clock_ms + 5000
            scenario.run_for(500.0)
        writer.put_all(scenario, "n1", "in time")
        assert scenario.counts["session expired"] == 0


@SEEDS
def test_write_in_an_expired_session_is_rejected(seed: int) -> None:
    """The cluster no longer knows whether it was already applied (thesis §6.3)."""
    with scripted(seed, session_ttl_ms=500) as scenario:
        leader, writer = scenario.establish_leader("n1"), scenario.add_client(Deduplication.SESSION)
        writer.open_session("n1")
        scenario.until(lambda: writer.session)
        lose_the_response(scenario, leader, writer)
        for _ in range(3):  # the session clock advances with other writes
            scenario.run_for(1000.0)
            scenario.add_client().put_all(scenario, "n2", f"at {scenario.cluster.agenda.now_ms}")
        writer.retry_on("n3")
        scenario.until(writer.response)
        response = writer.response()
        assert response is not None
        assert response.outcome is Outcome.UNKNOWN
        assert scenario.counts["session expired"] == 1
