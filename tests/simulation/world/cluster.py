"""The simulated cluster: nodes, network, and the checkers that run after every step."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Sequence

from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.raft import Configuration, Entry, EntryKind, HardState, Message, Options, Ready, Witness
from tests.simulation.checkers import PromotionSafety
from tests.simulation.faults.triggers import Trigger, predicate_for
from tests.simulation.reference import Reference
from tests.simulation.witness_checks import CommittedWithWitness, WitnessSafety
from tests.simulation.world.network import Network
from tests.simulation.world.node import TICK_MS, Node
from tests.simulation.world.scheduler import Scheduler
from tests.simulation.world.trace import Trace
from tests.simulation.world.witness import WitnessStorage
from tests.support.fsm.separation import misplaced_bodies
from tests.support.raft.invariants import (
    Checker,
    ConfigurationSafety,
    DurableBeforeSend,
    ElectionSafety,
    LeaderAppendOnly,
    LogMatching,
    MatchIndexIsDurable,
    MonotonicState,
    require,
)

ENTRIES_PER_BODY_CHECK = 50  # the check reads the whole state


class Cluster:
    """One simulated world. ``voters`` nodes form the initial cluster; ``spares`` start empty."""

    def __init__(
        self,
        seed: int,
        voters: int,
        spares: int,
        options: Options,
        protocol_version: int = NEWEST_PROTOCOL,
        *,
        has_witness: bool = False,
    ) -> None:
        self.options = options
        self.healed = False
        self.node_awaiting_disk: Node | None = (
            None  # the node whose lost disk has not been replaced yet
        )
        self._triggers: list[tuple[Callable[[Node], bool], Callable[[Node], None]]] = []
        self.agenda = Scheduler()
        self.trace = Trace(self.agenda)
        self.reference = Reference(make_rng(seed, "the past"))
        self.nodes: dict[str, Node] = {}
        self.network = Network(self.agenda, make_rng(seed, "network"), self.nodes, self.trace)
        timeout_ms = options.witness_timeout_ticks * TICK_MS
        self.witness = WitnessStorage(
            self.agenda, make_rng(seed, "witness"), self.trace, timeout_ms
        )
        self._digests: dict[int, bytes] = {}  # digests, by index
        # last checked index, by node and start count
        self._checked_indexes: dict[tuple[str, int], int] = {}
        # The checkers are written for the servers of tests.raft; Node has the same interface.
        servers: dict[str, Node] = self.nodes
        committed = CommittedWithWitness(servers, self.witness, self.trace)
        self.committed = committed
        self._monotonicity = MonotonicState()
        self._matches = MatchIndexIsDurable(servers)  # type: ignore[arg-type]
        self._checked: dict[str, tuple[object, ...]] = {}  # each node's state at its last check
        self.checkers: list[Checker] = [
            ElectionSafety(),
            LeaderAppendOnly(),
            self._matches,
            committed,
            self._monotonicity,
            ConfigurationSafety(),
            PromotionSafety(self.nodes),
            WitnessSafety(self.nodes, self.witness, self.trace),
        ]
        self._durability = DurableBeforeSend()
        self._log_matching = LogMatching()
        ids = [f"n{number + 1}" for number in range(voters + spares)]
        for node_id in ids:
            lease_rng = make_rng(seed, f"leases of {node_id}")
            self.nodes[node_id] = Node(node_id, self, make_rng(seed, node_id), lease_rng)
        first = bootstrap_entry(
            [self.nodes[node_id] for node_id in ids[:voters]],
            protocol_version,
            self.witness.create() if has_witness else None,
        )
        for node in self.nodes.values():
            node.protocol = protocol_version
            if node.id in ids[:voters]:
                node.disk.append([first], HardState(1))
                node.disk.sync()
        for node in self.nodes.values():
            node.start()
            for _ in range(options.election_timeout_ticks - 1):
                node.raft.tick()  # shorten the wait for the first election

    # ----------------------------------------------------------------- views

    def leader(self) -> Node | None:
        """Return the leader with the highest term, if any."""
        leaders = [node for node in self.nodes.values() if node.is_leader]
        return max(leaders, key=lambda node: node.raft.term, default=None)

    def members(self) -> list[Node]:
        """Return the members of the newest committed configuration on any running node."""
        up = [node for node in self.nodes.values() if node.up]
        newest = max(up, key=lambda node: (node.raft.commit_index, node.id), default=None)
        if newest is None:
            return []
        return [self.nodes[i] for i in sorted(newest.raft.committed_configuration.members)]

    # ----------------------------------------------------------------- faults

    def later(self, delay_ms: float, action: Callable[..., object], *arguments: object) -> None:
        """Schedule a step of a fault. The step is skipped if the cluster is healed by then."""
        self.agenda.after(delay_ms, self._unless_healed, action, arguments)

    def _unless_healed(self, action: Callable[..., object], arguments: tuple[object, ...]) -> None:
        if not self.healed:
            action(*arguments)

    def wait_for(self, trigger: Trigger, action: Callable[[Node], None]) -> None:
        """Run ``action`` as soon as a node reaches the trigger state, before any other event."""
        self._triggers.append((predicate_for(trigger), action))

    def _fire_triggers(self, node: Node) -> None:
        fired = [each for each in self._triggers if each[0](node)]
        for each in fired:
            self._triggers.remove(each)
            self.later(0.0, each[1], node)

    # ----------------------------------------------------------------- invariant checks

    def ready(self, node: Node, ready: Ready) -> None:
        """Check a ``Ready`` before the node acts on it."""
        if ready.entries and not node.identity.is_in_other_cluster:
            self._log_matching.ready(node, ready)  # type: ignore[arg-type]

    def before_send(self, node: Node, messages: Sequence[Message]) -> None:
        """Check messages before a node sends them."""
        self._durability.before_send(node, messages)  # type: ignore[arg-type]

    def changed(self, node: Node) -> None:
        """Check the invariants after a node has finished a step."""
        if node.identity.is_in_other_cluster:
            return  # its responses are still checked for linearizability
        state = checked_state(node)
        if state != self._checked.get(node.id):
            self._checked[node.id] = state
            for checker in self.checkers:
                checker.changed(node)  # type: ignore[arg-type]
            self._check_applied(node)
        else:  # only messages were exchanged, which can advance a leader's match indexes
            self._matches.changed(node)  # type: ignore[arg-type]
        if self._triggers:
            self._fire_triggers(node)

    def _check_applied(self, node: Node) -> None:
        """§5.4.3: state machines agree at each index. The digest covers sessions too."""
        machine = node.replica.machine
        process, last = (node.id, node.start_count), machine.applied_index
        before = self._checked_indexes.get(process, last - 1)
        if last == before:
            return
        require(last > before, "applied index regressed", node.id, before, last)
        require(last <= node.raft.commit_index, "applied before it was committed", node.id, last)
        for index in range(before + 1, last + 1):
            digest = machine.digest_at(index)
            if digest is not None:  # None if the entry came with a snapshot
                expected = self._digests.setdefault(index, digest)
                require(expected == digest, "state machines differ", node.id, index)
        self._checked_indexes[process] = last
        self.reference.check(node.id, machine)
        if last // ENTRIES_PER_BODY_CHECK != before // ENTRIES_PER_BODY_CHECK:
            leaked, missing = misplaced_bodies(node.disk.state.records)
            require(not leaked, "a large value is leaked", node.id, sorted(leaked))
            require(not missing, "a large value is missing", node.id, sorted(missing))

    def reset_node(self, node: Node) -> None:
        """Reset what is tracked for a node whose disk was lost or replaced."""
        self.network.drop_in_flight(node.id)
        self._monotonicity.reset(node.id)

    def process_ended(self, node: Node) -> None:
        """Break a dead node's connections. Its peers notice after a short delay."""
        self.network.process_ended(node.id)
        for other in self.nodes.values():
            if other is not node:
                self.agenda.after(3.0, other.do, other.on_streams_ended, node.id)


def checked_state(node: Node) -> tuple[object, ...]:
    """Return everything that the checkers depend on, except a leader's match indexes.

    Most events are heartbeats, which change none of this, so the checks can be skipped.
    """
    raft, log, disk = node.raft, node.raft.log, node.disk
    return (
        node.start_count,
        raft.role,
        raft.term,
        log.commit_index,
        log.applied_index,
        log.last_index,
        node.replica.machine.applied_index,
        raft.configuration_index,
        disk.writes,
        disk.durable.hard_state,
        disk.written.snapshot,
        raft.configuration,
    )


def make_rng(seed: int, actor: str) -> random.Random:
    """Return a named actor's own generator, so that actors do not affect each other's draws."""
    return random.Random(f"{seed} {actor}")


def bootstrap_entry(nodes: Iterable[Node], protocol_version: int, witness: Witness | None) -> Entry:
    """Return the first log entry of a cluster with these voters."""
    members = {node.id: node.identity.member() for node in nodes}
    configuration = Configuration(
        members=members,
        voters=frozenset(members),
        protocol_version=protocol_version,
        witness=witness,
        had_witness=witness is not None,
    )
    return Entry(1, 1, EntryKind.CONFIGURATION, configuration.encode())
