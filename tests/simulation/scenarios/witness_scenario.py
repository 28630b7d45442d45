"""Scripted runs with two nodes and a witness, at the product's default timeouts."""

from __future__ import annotations

from contextlib import contextmanager

from tests.simulation.scenarios.scenario import scripted
from tests.simulation.workloads.requests import Deduplication
from tests.simulation.world.witness import FIRST_LOCATION, WitnessConditions
from tests.support.linearizability import Outcome

FAILOVER_MS = 5000.0
LONG_MS = 6000.0  # longer than any timeout, and than the interval between checks of the record


@contextmanager
def with_witness(seed=0, *, voters=2, latency_ms=10.0, **plan):
    """Yield a healthy cluster whose leader is n1, and whose key has the value ``healthy``."""
    with scripted(seed, voters=voters, witness=WitnessConditions(latency_ms), **plan) as scenario:
        scenario.establish_leader("n1")
        write(scenario, "n1", "healthy")
        scenario.until(lambda: all(node.raft.witness.record for node in scenario.cluster.members()))
        scenario.run_for(200.0 + 37.0 * seed)
        yield scenario


def start_write(scenario, node_id, value):
    """Start a write that is retried on the same node until the run is healed."""
    client = scenario.add_client(Deduplication.KEY)
    client.is_pinned = True
    client.put(node_id, value)
    return client


def write(scenario, node_id, value, within_ms=FAILOVER_MS):
    """Write through a node, and return how long that took."""
    client = start_write(scenario, node_id, value)
    scenario.until(client.response, within_ms)
    operation = client.response()
    assert operation.outcome is Outcome.DONE
    return operation.ended - operation.began


def start_read(scenario, node_id, *, lease=False):
    client = scenario.add_client()
    client.get(node_id, lease=lease)
    return client


def read(scenario, node_id, *, lease=False):
    client = start_read(scenario, node_id, lease=lease)
    scenario.until(client.response, within_ms=500.0)
    return client.response().value


def assert_unavailable(scenario, node_id):
    """Check that a node serves no write and no linearizable read for a long time."""
    clients = start_write(scenario, node_id, "unavailable"), start_read(scenario, node_id)
    scenario.run_for(LONG_MS)
    assert [client.response() for client in clients] == [None, None]
    assert not scenario.node(node_id).is_leader


def record_of(scenario):
    """Return the last record that was written for the newest witness."""
    return [*scenario.cluster.witness.records.values()][-1][-1]


def holders(scenario):
    return set(record_of(scenario).holder_ids)


def degrade(scenario, failed="n2", survivor="n1"):
    """Crash a node, and write on the other one alone."""
    scenario.node(failed).crash()
    write(scenario, survivor, f"without {failed}")
    assert holders(scenario) == {survivor}


def block_witness(scenario, *node_ids):
    scenario.cluster.witness.blocked_requests.update(node_ids)


def stored_data(scenario):
    return scenario.cluster.witness.locations[FIRST_LOCATION].data
