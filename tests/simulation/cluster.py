"""Simulated nodes, the network between them, and who looks on all the time."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

from anchor.raft import Configuration, Entry, EntryKind, HardState
from anchor.settings import NEWEST_PROTOCOL
from tests.raft.invariants import (
    CommittedEntries,
    ConfigurationSafety,
    ElectionSafety,
    LeaderAppendOnly,
    LogMatching,
    MatchesAreReal,
    NeverBack,
    PromisesAreDurable,
    require,
)
from tests.simulation.agenda import Scheduler
from tests.simulation.checkers import PromotionSafety
from tests.simulation.chronicle import Reference
from tests.simulation.moments import predicate_for
from tests.simulation.network import Network
from tests.simulation.node import Node
from tests.simulation.trace import Trace

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from anchor.raft import Message, Options, Ready
    from tests.raft.invariants import Checker
from tests.simulation.moments import Trigger


class Cluster:
    """All there is in one world. ``voters`` are a cluster already; ``spares`` are empty nodes."""

    def __init__(
        self,
        seed: int,
        voters: int,
        spares: int,
        options: Options,
        protocol_version: int = NEWEST_PROTOCOL,
        *,
        is_on_one_machine: bool = False,
    ) -> None:
        self.options = options
        self.is_on_one_machine = is_on_one_machine
        self.healed = False
        self.node_awaiting_disk: Node | None = None  # until another disk has taken its place
        self._triggers: list[tuple[Callable[[Node], bool], Callable[[Node], None]]] = []
        self.agenda = Scheduler()
        self.trace = Trace(self.agenda)
        self.reference = Reference(make_rng(seed, "the past"))
        self.nodes: dict[str, Node] = {}
        self.network = Network(self.agenda, make_rng(seed, "network"), self.nodes, self.trace)
        self._digests: dict[int, bytes] = {}  # digests, by index
        self._checked_indexes: dict[tuple[str, int], int] = {}  # by node and life: up to this index
        # They were made for the servers of tests.raft, which look the same from here.
        servers: dict[str, Node] = self.nodes
        committed = CommittedEntries(servers)  # type: ignore[arg-type]
        self.committed = committed
        self._monotonicity = NeverBack()
        self._matches = MatchesAreReal(servers)  # type: ignore[arg-type]
        self._checked: dict[str, tuple[object, ...]] = {}  # how each node was when last looked at
        self.checkers: list[Checker] = [
            ElectionSafety(),
            LeaderAppendOnly(),
            self._matches,
            committed,
            self._monotonicity,
            ConfigurationSafety(),
            PromotionSafety(self.nodes),
        ]
        self._durability = PromisesAreDurable()
        self._log_matching = LogMatching()
        ids = [f"n{number + 1}" for number in range(voters + spares)]
        for node_id in ids:
            lease_rng = make_rng(seed, f"leases of {node_id}")
            self.nodes[node_id] = Node(node_id, self, make_rng(seed, node_id), lease_rng)
        first = bootstrap_entry([self.nodes[node_id] for node_id in ids[:voters]], protocol_version)
        for node in self.nodes.values():
            if node.id in ids[:voters]:
                node.disk.append([first], HardState(1))
                node.disk.sync()
        for node in self.nodes.values():
            node.start()
            for _ in range(options.election_timeout_ticks - 1):
                node.raft.tick()  # they have waited nearly long enough for a first leader

    # ----------------------------------------------------------------- views

    def leader(self) -> Node | None:
        """Who leads the newest term, if anybody does."""
        leaders = [node for node in self.nodes.values() if node.is_leader]
        return max(leaders, key=lambda node: node.raft.term, default=None)

    def members(self) -> list[Node]:
        """The nodes of the newest committed configuration that anybody knows."""
        up = [node for node in self.nodes.values() if node.up]
        newest = max(up, key=lambda node: (node.raft.commit_index, node.id), default=None)
        if newest is None:
            return []
        return [self.nodes[i] for i in sorted(newest.raft.committed_configuration.members)]

    # ----------------------------------------------------------------- trouble

    def later(self, delay_ms: float, action: Callable[..., object], *arguments: object) -> None:
        """Plan a part of some trouble: once all is healed, it does not happen any more."""
        self.agenda.after(delay_ms, self._unless_healed, action, arguments)

    def _unless_healed(self, action: Callable[..., object], arguments: tuple[object, ...]) -> None:
        if not self.healed:
            action(*arguments)

    def wait_for(self, trigger: Trigger, action: Callable[[Node], None]) -> None:
        """Let this happen as soon as a node comes to such a moment, before anything else does."""
        self._triggers.append((predicate_for(trigger), action))

    def _fire_triggers(self, node: Node) -> None:
        fired = [each for each in self._triggers if each[0](node)]
        for each in fired:
            self._triggers.remove(each)
            self.later(0.0, each[1], node)

    # ----------------------------------------------------------------- who looks on

    def ready(self, node: Node, ready: Ready) -> None:
        """A core has handed this out, and nothing was done about it yet."""
        if ready.entries and not node.identity.is_in_other_cluster:
            self._log_matching.ready(node, ready)  # type: ignore[arg-type]

    def before_send(self, node: Node, messages: Sequence[Message]) -> None:
        """These are about to leave a node."""
        self._durability.before_send(node, messages)  # type: ignore[arg-type]

    def changed(self, node: Node) -> None:
        """A node has done something, and is at rest again."""
        if node.identity.is_in_other_cluster:
            return  # what its clients are told is judged all the same
        state = checked_state(node)
        if state != self._checked.get(node.id):
            self._checked[node.id] = state
            for checker in self.checkers:
                checker.changed(node)  # type: ignore[arg-type]
            self._check_applied(node)
        else:  # it has spoken or listened: a leader may have learned something
            self._matches.changed(node)  # type: ignore[arg-type]
        if self._triggers:
            self._fire_triggers(node)

    def _check_applied(self, node: Node) -> None:
        """§5.4.3: state machines agree at each index, sessions included: the digest covers all."""
        machine = node.replica.machine
        process, last = (node.id, node.start_count), machine.applied_index
        before = self._checked_indexes.get(process, last - 1)
        if last == before:
            return
        require(last > before, "the applied index fell", node.id, before, last)
        require(last <= node.raft.commit_index, "applied before it was committed", node.id, last)
        for index in range(before + 1, last + 1):
            digest = machine.digest_at(index)
            if digest is not None:  # else it came with a snapshot
                expected = self._digests.setdefault(index, digest)
                require(expected == digest, "state machines differ", node.id, index)
        self._checked_indexes[process] = last
        self.reference.check(node.id, machine)

    def reset_node(self, node: Node) -> None:
        """It has lost its disk, and is somebody else."""
        self.network.drop_in_flight(node.id)
        self._monotonicity.forget(node.id)

    def process_ended(self, node: Node) -> None:
        """Its connections break, which others hear soon."""
        self.network.process_ended(node.id)
        for other in self.nodes.values():
            if other is not node:
                self.agenda.after(3.0, other.do, disconnection(other, node.id))


def checked_state(node: Node) -> tuple[object, ...]:
    """Give what decides all that is checked of a node at rest, but for what a leader has learned.

    Most of what happens is a heartbeat, after which nothing of this is another.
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


def disconnection(node: Node, member_id: str) -> Callable[[], None]:
    """The stream from a node to this member breaks."""
    return lambda: node.raft.disconnected(member_id)


def make_rng(seed: int, actor: str) -> random.Random:
    """Give everybody chance of their own: what one does not draw changes nothing for the others."""
    return random.Random(f"{seed} {actor}")


def bootstrap_entry(nodes: Iterable[Node], protocol_version: int) -> Entry:
    """The first entry of a cluster of these voters."""
    members = {node.id: node.identity.member() for node in nodes}
    configuration = Configuration(
        members=members, voters=frozenset(members), protocol_version=protocol_version
    )
    return Entry(1, 1, EntryKind.CONFIGURATION, configuration.encode())
