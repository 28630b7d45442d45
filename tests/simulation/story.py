"""A run that is told step by step, for dangers that chance hardly ever puts together.

::

    with told(voters=3) as story:
        leader = story.elect("n1")
        story.connect("n1", "n2 n3")            # who can speak to whom
        asker = story.asker()
        asker.put("n1", "lost")
        story.elect("n2")
        assert leader.is_leader                 # the danger is there
        ...

At the end all is healed and judged as in any other run. Whatever fails shows the last moments. All
stories are drawn, a file each, where ``STORIES`` names a directory::

    STORIES=/tmp/stories python -m tests tests/simulation -k scenarios
"""

from __future__ import annotations

import os
from contextlib import contextmanager
from itertools import permutations
from pathlib import Path
from typing import TYPE_CHECKING, Any

from anchor.raft import RequestVote, Role
from tests.linearizability import Kind
from tests.raft.invariants import require
from tests.simulation.clients import Client
from tests.simulation.cluster import make_rng
from tests.simulation.drawing import render_svg
from tests.simulation.explaining import render_diagrams
from tests.simulation.plan import Plan
from tests.simulation.requests import Deduplication, KeyRequest
from tests.simulation.scene import timeline_of
from tests.simulation.simulation import Simulation, SimulationFailed
from tests.simulation.trace import EventKind
from tests.simulation.watching import Watcher

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.raft import Configuration
    from tests.linearizability import Operation
    from tests.simulation.node import Node
    from tests.simulation.watching import WatchStream

CAMPAIGN_INTERVAL_MS = 100.0
MAX_STEPS = 150  # of a drawing


@contextmanager
def scripted(seed: int = 0, *, clients: int = 0, **plan: Any) -> Iterator[Scenario]:  # noqa: ANN401 - fields of Plan
    """Tell a story; what is left open is healed and judged at the end."""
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
    """Draw all of it, under the name of the test that tells it."""
    test = os.environ["PYTEST_CURRENT_TEST"].rpartition("::test_")[2].split(" ")[0]
    name, _, variant = test.strip("]").partition("[")
    title = name.replace("_", " ")
    directory.mkdir(parents=True, exist_ok=True)
    drawing = render_svg(timeline_of(scenario, max_steps=MAX_STEPS), title)
    (directory / f"{name}-{variant}.svg").write_text(drawing, encoding="utf-8")


class Scenario(Simulation):
    """A simulation whose trouble somebody tells."""

    def node(self, node_id: str) -> Node:
        """Give a node."""
        return self.cluster.nodes[node_id]

    def until(self, condition: Callable[[], object], within_ms: float = 8000.0) -> None:
        """Let time pass, one event after the other, until this is so."""
        agenda = self.cluster.agenda
        end_ms = agenda.now_ms + within_ms
        while not condition():
            require(agenda.now_ms <= end_ms, "what the story waits for did not come about")
            agenda.run_next()

    def run_for(self, duration_ms: float) -> None:
        """Let so much time pass."""
        self.cluster.agenda.run_until(self.cluster.agenda.now_ms + duration_ms)

    def connect(self, *groups: str) -> None:
        """Let those speak to each other that share a group, and nobody else."""
        network = self.cluster.network
        network.heal()
        sides = [frozenset(group.split()) for group in groups]
        self.cluster.trace.fault("", f"connected: {' | '.join(groups) or 'nobody'}")
        for pair in permutations(self.cluster.nodes, 2):
            if not any(side.issuperset(pair) for side in sides):
                network.cut(*pair)

    def connect_all(self) -> None:
        """Let everybody speak to everybody."""
        self.connect(" ".join(self.cluster.nodes))

    def elect(self, node_id: str) -> Node:
        """Let this node campaign until it leads, and no other; stops at the very moment."""
        node = self.node(node_id)
        self.campaign(node, until=lambda: node.is_leader)
        return node

    def campaign(self, node: Node, until: Callable[[], object]) -> None:
        """Let this node campaign again and again until something is so, and no other."""
        is_done = False

        def campaign_again() -> None:
            if is_done:
                return
            if node.raft.role is not Role.CANDIDATE:
                for other in self.cluster.nodes.values():
                    if other is not node and other.up:
                        other.raft._elections.start_timer()
                node.do(node.raft.campaign)
            self.cluster.later(CAMPAIGN_INTERVAL_MS, campaign_again)

        campaign_again()
        self.until(until)
        is_done = True

    def establish_leader(self, node_id: str) -> Node:
        """Let this node lead, and all others follow it; it has nothing more to say by itself."""
        node = self.elect(node_id)
        self.until(lambda: node.replica.machine.revision)
        self.until(lambda: self.is_caught_up(node))
        self.until(lambda: all(self.is_caught_up(each) for each in self.cluster.members()))
        return node

    def is_caught_up(self, node: Node) -> bool:
        """Whether a node has all there is, and knows that it is committed."""
        leader = self.cluster.leader()
        return leader is not None and node.raft.commit_index == leader.raft.last_log_index

    def propose_members(self, leader: Node, configuration: Configuration) -> None:
        """Have a leader change the members, right now."""
        leader.do(lambda: discard(leader.raft.propose_configuration(configuration)))

    def established_leader(self) -> Node | None:
        """The newest leader, if it has committed anything in its term."""
        leader = self.cluster.leader()
        if leader is None or leader.disk.written.term(leader.raft.commit_index) < leader.raft.term:
            return None
        return leader

    def pre_votes_of(self, node_id: str) -> int:
        """How often a node has asked others whether it could win an election."""
        return sum(
            event.kind is EventKind.SENT
            and event.node_id == node_id
            and isinstance(event.detail, RequestVote)
            and event.detail.pre_vote
            for event in self.cluster.trace.events
        )

    def add_client(self, deduplication: Deduplication = Deduplication.NONE) -> ScriptedClient:
        """Give one more client, who does what he is told."""
        name = f"a{len(self.clients)}"
        client = ScriptedClient(
            name, self.cluster, make_rng(self.plan.seed, name), self.plan, deduplication
        )
        self.clients.append(client)
        return client

    def add_watcher(self) -> ScriptedWatcher:
        """Give somebody who follows changes on the node that he is told to."""
        watcher = ScriptedWatcher(self.cluster, make_rng(self.plan.seed, "onlooker"), self.plan)
        self.watchers.append(watcher)
        return watcher


def discard(_: object) -> None:
    """Forget what something gives."""


class ScriptedWatcher(Watcher):
    """A watcher that stays where it is told to; at the end it looks for a node by itself."""

    def watch_on(self, node_id: str) -> None:
        """Go on with this node."""
        self._disconnect()
        self._begin(self._cluster.nodes[node_id])

    def _switch_node(self, stream: WatchStream | None) -> None:
        if self._stopping:
            super()._switch_node(stream)


class ScriptedClient(Client):
    """A client that asks for one thing at a time, when and where it is told to."""

    timeouts_ms = (1_000_000.0,)

    def __init__(self, *arguments: Any) -> None:  # noqa: ANN401 - those of any client
        super().__init__(*arguments)
        self.stop()
        self._history_start = 0
        self._retries_suspended = False

    def open_session(self, node_id: str) -> None:
        """Ask this node for a session."""
        self._node = node_id
        self._open_session()

    def put(self, node_id: str, value: str, expected: int | None = None) -> None:
        """Ask this node to write the one key there is."""
        self._sequence += 1
        self._start_request(
            node_id, Kind.PUT, value=value, expected=expected, number=self._sequence
        )

    def get(self, node_id: str, *, lease: bool = False) -> None:
        """Ask this node for it."""
        self._start_request(node_id, Kind.GET, lease=lease)

    def put_all(self, scenario: Scenario, node_id: str, *values: str) -> None:
        """Write these, one after the other."""
        for value in values:
            self.put(node_id, value)
            scenario.until(self.response)

    def suspend_retries(self) -> None:
        """Send nothing again until told to go on."""
        self._retries_suspended = True

    def retry_on(self, node_id: str) -> None:
        """Send what is under way again, to this node."""
        self._retries_suspended = False
        self._node = node_id
        self._send()

    def _send(self) -> None:
        if not self._retries_suspended:
            super()._send()

    def _start_request(self, node_id: str, kind: Kind, **fields: Any) -> None:  # noqa: ANN401 - of Request
        assert self.request is None, "one after the other"
        self._node = node_id
        self._history_start = len(self.history)
        now_ms = self._cluster.agenda.now_ms
        self.request = KeyRequest(kind, self._plan.key_names[0], now_ms, **fields)
        self._send()

    def response(self) -> Operation | None:
        """What it was told, if it was told anything yet."""
        return self.history[-1] if len(self.history) > self._history_start else None
