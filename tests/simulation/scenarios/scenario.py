"""Scripted simulation runs, for situations that random runs rarely reach.

::

    with scripted(voters=3) as scenario:
        leader = scenario.elect("n1")
        scenario.connect("n1", "n2 n3")         # partition the network
        client = scenario.add_client()
        client.put("n1", "lost")
        scenario.elect("n2")
        assert leader.is_leader                 # the hazard has been reached
        ...

Each scenario asserts that it reached its hazard, and names a real system that had the bug if there
is one. All invariants are checked along the way. At the end, the run is healed and checked like a
random one, and a failure prints a diagram. Set ``STORIES`` to a directory to get an SVG diagram of
every scenario::

    STORIES=/tmp/diagrams python -m tests tests/simulation/scenarios
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import permutations
from pathlib import Path
from typing import Any

from anchor.raft import Configuration, RequestVote, Role
from tests.simulation.plan import Plan
from tests.simulation.report.explain import render_diagrams
from tests.simulation.report.svg import render_svg
from tests.simulation.report.timeline import timeline_of
from tests.simulation.simulation import Simulation, SimulationFailed
from tests.simulation.workloads.kv_client import Client
from tests.simulation.workloads.requests import Deduplication, KeyRequest
from tests.simulation.workloads.watches import Watcher, WatchStream
from tests.simulation.world.cluster import make_rng
from tests.simulation.world.node import Node
from tests.simulation.world.trace import EventKind
from tests.support.linearizability import Kind, Operation
from tests.support.raft.invariants import require

CAMPAIGN_INTERVAL_MS = 100.0
MAX_STEPS = 150  # in a diagram


@contextmanager
def scripted(seed: int = 0, *, clients: int = 0, **plan: Any) -> Iterator[Scenario]:
    """Yield a scenario, then heal it and run the final checks."""
    scenario = Scenario(Plan(seed, clients=clients, keys=1, **plan))
    try:
        with scenario.reporting_failures():
            yield scenario
            if directory := os.environ.get("STORIES"):
                write_diagram(scenario, Path(directory))
            scenario.finish()
    except SimulationFailed as failure:
        print(*render_diagrams(scenario, failure.claim), sep="\n")
        raise


def write_diagram(scenario: Scenario, directory: Path) -> None:
    """Write the scenario's diagram to a file named after the current test."""
    test = os.environ["PYTEST_CURRENT_TEST"].rpartition("::test_")[2].split(" ")[0]
    name, _, variant = test.strip("]").partition("[")
    title = name.replace("_", " ")
    directory.mkdir(parents=True, exist_ok=True)
    drawing = render_svg(timeline_of(scenario, max_steps=MAX_STEPS), title)
    (directory / f"{name}-{variant}.svg").write_text(drawing, encoding="utf-8")


class Scenario(Simulation):
    """A simulation whose faults and requests are scripted by a test."""

    def node(self, node_id: str) -> Node:
        """Return the node with this ID."""
        return self.cluster.nodes[node_id]

    def until(self, condition: Callable[[], object], within_ms: float = 8000.0) -> None:
        """Run events one at a time until the condition holds."""
        agenda = self.cluster.agenda
        end_ms = agenda.now_ms + within_ms
        while not condition():
            require(agenda.now_ms <= end_ms, "scenario condition timed out")
            agenda.run_next()

    def run_for(self, duration_ms: float) -> None:
        """Advance the simulated time."""
        self.cluster.agenda.run_until(self.cluster.agenda.now_ms + duration_ms)

    def connect(self, *groups: str) -> None:
        """Partition the network: two nodes are connected only if they share a group."""
        network = self.cluster.network
        network.heal()
        sides = [frozenset(group.split()) for group in groups]
        self.cluster.trace.fault("", f"connected: {' | '.join(groups) or 'none'}")
        for pair in permutations(self.cluster.nodes, 2):
            if not any(side.issuperset(pair) for side in sides):
                network.cut(*pair)

    def connect_all(self) -> None:
        """Remove all partitions."""
        self.connect(" ".join(self.cluster.nodes))

    def elect(self, node_id: str) -> Node:
        """Make this node campaign, and return at the instant it becomes leader."""
        node = self.node(node_id)
        self.campaign(node, until=lambda: node.is_leader)
        return node

    def campaign(self, node: Node, until: Callable[[], object]) -> None:
        """Make this node campaign repeatedly, and suppress the others, until a condition holds."""
        is_done = False
        others = [other for other in self.cluster.nodes.values() if other is not node]

        def campaign_again() -> None:
            if is_done:
                return
            if node.raft.role is not Role.CANDIDATE:
                for other in others:
                    if other.up:
                        other.raft.abstains = True
                        other.raft._elections.start_timer()
                node.do(node.raft.campaign)
            self.cluster.later(CAMPAIGN_INTERVAL_MS, campaign_again)

        campaign_again()
        self.until(until)
        is_done = True
        for other in others:
            other.raft.abstains = False

    def establish_leader(self, node_id: str) -> Node:
        """Elect this node and wait until all members have caught up."""
        node = self.elect(node_id)
        self.until(lambda: node.replica.machine.revision)
        self.until(lambda: self.is_caught_up(node))
        self.until(lambda: all(self.is_caught_up(each) for each in self.cluster.members()))
        return node

    def take_lease(self, leader: Node) -> None:
        """Make the leader hold its lease, as a lease read does."""
        leader.raft.use_lease()
        self.until(leader.has_lease)

    def is_caught_up(self, node: Node) -> bool:
        """Return whether a node has committed the leader's whole log."""
        leader = self.cluster.leader()
        return leader is not None and node.raft.commit_index == leader.raft.last_log_index

    def propose_members(self, leader: Node, configuration: Configuration) -> None:
        """Propose a configuration change on the leader."""
        leader.do(lambda: discard(leader.raft.propose_configuration(configuration)))

    def established_leader(self) -> Node | None:
        """Return the newest leader if it has committed an entry in its term."""
        leader = self.cluster.leader()
        if leader is None or leader.disk.written.term(leader.raft.commit_index) < leader.raft.term:
            return None
        return leader

    def pre_votes_of(self, node_id: str) -> int:
        """Return the number of pre-vote requests that a node has sent."""
        return sum(
            event.kind is EventKind.SENT
            and event.node_id == node_id
            and isinstance(event.detail, RequestVote)
            and event.detail.pre_vote
            for event in self.cluster.trace.events
        )

    def add_client(self, deduplication: Deduplication = Deduplication.NONE) -> ScriptedClient:
        """Add a scripted client."""
        name = f"a{len(self.clients)}"
        client = ScriptedClient(
            name, self.cluster, make_rng(self.plan.seed, name), self.plan, deduplication
        )
        self.clients.append(client)
        return client

    def add_watcher(self) -> ScriptedWatcher:
        """Add a scripted watcher."""
        watcher = ScriptedWatcher(self.cluster, make_rng(self.plan.seed, "onlooker"), self.plan)
        self.watchers.append(watcher)
        return watcher


def discard(_: object) -> None:
    """Discard a return value."""


class ScriptedWatcher(Watcher):
    """A watcher that stays on the node that the test chooses, until the final checks."""

    def watch_on(self, node_id: str) -> None:
        """Resume the watch on this node."""
        self._disconnect()
        self._begin(self._cluster.nodes[node_id])

    def _switch_node(self, stream: WatchStream | None) -> None:
        if self._stopping:
            super()._switch_node(stream)


class ScriptedClient(Client):
    """A client that sends one request at a time, to the node that the test chooses."""

    timeouts_ms = (1_000_000.0,)
    is_pinned = False  # if True, retries go to the same node until the faults are healed

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.stop()
        self._history_start = 0
        self._retries_suspended = False

    def open_session(self, node_id: str) -> None:
        """Open a session on this node."""
        self._node = node_id
        self._open_session()

    def put(self, node_id: str, value: str, expected: int | None = None) -> None:
        """Write the scenario's only key on this node."""
        self._sequence += 1
        self._start_request(
            node_id, Kind.PUT, value=value, expected=expected, number=self._sequence
        )

    def get(self, node_id: str, *, lease: bool = False) -> None:
        """Read the scenario's only key on this node."""
        self._start_request(node_id, Kind.GET, lease=lease)

    def put_all(self, scenario: Scenario, node_id: str, *values: str) -> None:
        """Write the values one by one, waiting for each response."""
        for value in values:
            self.put(node_id, value)
            scenario.until(self.response)

    def suspend_retries(self) -> None:
        """Suspend retries until ``retry_on`` is called."""
        self._retries_suspended = True

    def retry_on(self, node_id: str) -> None:
        """Resend the pending request to this node."""
        self._retries_suspended = False
        self._node = node_id
        self._send()

    def _send(self) -> None:
        if not self._retries_suspended:
            super()._send()

    def _switch_node(self) -> None:
        if self._cluster.healed or not self.is_pinned:
            super()._switch_node()

    def _start_request(self, node_id: str, kind: Kind, **fields: Any) -> None:
        assert self.request is None, "a request is already in flight"
        self._node = node_id
        self._history_start = len(self.history)
        now_ms = self._cluster.agenda.now_ms
        self.request = KeyRequest(kind, self._plan.key_names[0], now_ms, **fields)
        self._send()

    def response(self) -> Operation | None:
        """Return the last request's recorded operation, or None while it is pending."""
        return self.history[-1] if len(self.history) > self._history_start else None
