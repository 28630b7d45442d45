"""Scenarios with high latency, in which several replication rounds are in flight at once."""

from __future__ import annotations

import pytest

from tests.simulation.scenarios.scenario import Scenario, ScriptedClient, scripted
from tests.simulation.world.node import LATENCY_KNOWN_MS
from tests.support.linearizability import Outcome
from tests.support.scale import scaled

SEEDS = pytest.mark.parametrize("seed", range(scaled(3)))
ONE_WAY_MS = 100.0
OVERHEAD_MS = 20.0  # disk syncs, jitter, and the interval between rounds


def add_clients(scenario: Scenario, count: int) -> list[ScriptedClient]:
    """Wait until the nodes have measured their latency, then add clients."""
    scenario.run_for(LATENCY_KNOWN_MS + 2 * ONE_WAY_MS)
    return [scenario.add_client() for _ in range(count)]


@SEEDS
@pytest.mark.parametrize(("node_id", "round_trips"), [("n1", 1), ("n2", 2)])
@pytest.mark.parametrize("kind", ["put", "get"])
def test_request_does_not_wait_for_earlier_rounds(
    seed: int, node_id: str, round_trips: int, kind: str
) -> None:
    """A request takes one round trip to a quorum, plus one to the leader if it is forwarded."""
    with scripted(seed, distance_ms=ONE_WAY_MS) as scenario:
        scenario.establish_leader("n1")
        clients = add_clients(scenario, 7)
        for number, client in enumerate(clients):
            if kind == "put":
                client.put(node_id, f"v{number}")
            else:
                client.get(node_id)
            scenario.run_for(17.0)
        scenario.until(lambda: all(client.response() for client in clients))
        for client in clients:
            response = client.response()
            assert response is not None
            latency_ms = response.ended - response.began
            assert latency_ms < round_trips * 2 * ONE_WAY_MS + OVERHEAD_MS


@SEEDS
def test_follower_lease_read_takes_one_round_trip_despite_other_reads(seed: int) -> None:
    with scripted(seed, distance_ms=ONE_WAY_MS) as scenario:
        scenario.establish_leader("n1")
        clients = add_clients(scenario, 7)
        for number, client in enumerate(clients):
            client.get("n2", lease=number % 3 > 0)
            scenario.run_for(17.0)
        scenario.until(lambda: all(client.response() for client in clients))
        responses = [client.response() for client in clients[1::3] + clients[2::3]]
        latency_ms = [
            response.ended - response.began for response in responses if response is not None
        ]
        assert max(latency_ms) < 2 * ONE_WAY_MS + OVERHEAD_MS


@SEEDS
def test_forwarded_writes_in_flight_during_failover_are_applied_once(seed: int) -> None:
    """Only some reached the old leader, and all are resent to the new one."""
    with scripted(seed, distance_ms=ONE_WAY_MS) as scenario:
        leader = scenario.establish_leader("n1")
        writers = add_clients(scenario, 7)
        before = leader.raft.last_log_index
        for number, writer in enumerate(writers):
            writer.put("n2", f"v{number}")
            scenario.run_for(17.0)
        assert before < leader.raft.last_log_index < before + len(writers)
        leader.crash()
        assert not any(writer.response() for writer in writers)
        scenario.elect("n3")
        scenario.until(lambda: all(writer.response() for writer in writers))
        outcomes = {response.outcome for writer in writers if (response := writer.response())}
        assert outcomes == {Outcome.DONE}
