"""The final checks of a run with a witness, after all faults are healed."""

from __future__ import annotations

import random
from collections.abc import Callable

from anchor.fsm import Compact, Result, encode_command
from anchor.raft import WitnessState
from tests.simulation.faults.witness import propose_witness_step
from tests.simulation.world.cluster import Cluster
from tests.simulation.world.node import TICK_MS, Node
from tests.simulation.world.witness import FIRST_LOCATION
from tests.support.raft.invariants import require

# These are in election timeouts, and allow for slow clocks. The scenarios check the exact limits.
RESTORATION_TIMEOUTS = 20
FAILOVER_TIMEOUTS = 10
WRITE_TIMEOUTS = 2


def restore_redundancy(cluster: Cluster) -> None:
    """Add or reset the witness if necessary, and wait until its record names no holders."""
    _wait(cluster, lambda: _is_restored(cluster), RESTORATION_TIMEOUTS, "no full redundancy")
    committed = cluster.committed
    index = committed.last_index
    term = committed.entries[index][0]
    _wait(
        cluster,
        lambda: all(node.disk.durable.contains(index, term) for node in cluster.members()),
        WRITE_TIMEOUTS,
        "a disk lacks a committed entry",
    )


def _is_restored(cluster: Cluster) -> bool:
    leader, storage, members = cluster.leader(), cluster.witness, cluster.members()
    if leader is None or leader.raft.commit_index < leader.raft.configuration_index:
        return False
    witness = leader.raft.configuration.witness
    states = {node.raft.witness.state for node in members}
    is_agreed = all(node.raft.configuration.witness == witness for node in members)
    if (
        witness is None
        or not storage.is_intact(witness)
        or (is_agreed and WitnessState.ROLLED_BACK in states)
    ):
        leader.do(propose_witness_step, cluster, leader, FIRST_LOCATION)
        return False
    record = storage.newest(witness)
    return (
        is_agreed
        and states == {WitnessState.OK}
        and not record.holders
        and not any(node.swaps_in_flight for node in members)  # it may yet record holders
        and not leader.raft.sole_holders
        and leader.raft.witness.record == record
    )


def check_failover(cluster: Cluster, rng: random.Random) -> None:
    """Check that the cluster survives the failure of half of its voters, and restart them."""
    leader = cluster.leader()
    assert leader is not None
    voters = [cluster.nodes[i] for i in sorted(leader.raft.configuration.voters)]
    rng.shuffle(voters)
    failed = voters[: len(voters) // 2]
    for node in failed:
        node.crash()
    _write(cluster, voters[-1], FAILOVER_TIMEOUTS, "no failover after healing")
    cluster.trace.count("witness: final failover")
    for node in failed:
        node.start()


def check_independence(cluster: Cluster) -> None:
    """Make the witness unreachable for the rest of the run, and check that nothing needs it."""
    cluster.trace.fault("", "the witness is unreachable")
    cluster.witness.blocked_requests.update(list(cluster.nodes))
    swaps = cluster.trace.counts["witness: swap"]
    for node in cluster.members():
        _write(cluster, node, WRITE_TIMEOUTS, "a healthy cluster waits for the witness")
    is_unused = cluster.trace.counts["witness: swap"] == swaps
    require(is_unused, "a healthy cluster writes to the witness")


class EmptyWrite:
    """A write that changes nothing, so that the clients' history still explains the state."""

    def __init__(self, node: Node) -> None:
        self.deadline = float("inf")
        self.is_done = False
        self._node = node
        self._send()

    def _send(self) -> None:
        self._node.write(encode_command(Compact()), None, self)

    def resolve(self, outcome: object) -> None:
        """Retry after an error."""
        self._node.remove_pending(self)
        self.is_done = isinstance(outcome, Result)
        if not self.is_done:
            self._node.after(TICK_MS, self._send)


def _write(cluster: Cluster, node: Node, timeouts: int, claim: str) -> None:
    write = EmptyWrite(node)
    _wait(cluster, lambda: write.is_done, timeouts, claim)


def _wait(cluster: Cluster, condition: Callable[[], object], timeouts: int, claim: str) -> None:
    agenda = cluster.agenda
    end_ms = agenda.now_ms + timeouts * cluster.options.election_timeout_ticks * TICK_MS
    while not condition():
        newest = [records[-1] for records in cluster.witness.records.values()]
        require(agenda.now_ms < end_ms, claim, *newest[-2:])
        agenda.run_until(agenda.now_ms + TICK_MS / 2)
