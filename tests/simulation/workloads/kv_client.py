"""Key-value clients that record their operations for the linearizability check.

Each client has one request in flight. A request with a session or an idempotency key is retried, on
other nodes too, until it gets a response. A plain write without a response is recorded as
*unknown*, and its client continues under a new name.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from math import inf

from anchor.fsm import OpenSession, Result, SessionResult, Status, encode_command
from anchor.replica.errors import CommitUnknown, NodeError
from tests.simulation.plan import Plan
from tests.simulation.workloads.requests import (
    Caller,
    Deduplication,
    KeyRequest,
    Part,
    PendingRequest,
    Response,
    TransactionRequest,
    build_transaction,
)
from tests.simulation.world.cluster import Cluster
from tests.simulation.world.network import LOCAL_LATENCY_MS
from tests.simulation.world.node import Node
from tests.support.linearizability import Kind, Operation, Outcome
from tests.support.raft.invariants import require

REQUEST_TIMEOUT_MS = 2500.0  # server side
CLIENT_TIMEOUTS_MS = (400.0, 1500.0, 4000.0)  # some clients retry before the node times out
RETRY_DELAY_MS = 30.0


class Attempt:
    """One attempt of a request at one node."""

    def __init__(self, client: Client, node: Node, request: object) -> None:
        self.deadline = (node.clock_ms() + REQUEST_TIMEOUT_MS) / 1000
        self.client = client
        self.node = node
        self.request = request
        self.committed_index = node.committed_index  # at the time of the request
        self._resolved = False

    def resolve(self, outcome: object) -> None:
        """Deliver the outcome to the client. None for a write means that the connection broke."""
        if not self._resolved:
            self._resolved = True
            self.node.remove_pending(self)
            self.client.on_outcome(self, outcome)


class Client:
    """A client whose request mix and rate come from the plan."""

    timeouts_ms: tuple[float, ...] = CLIENT_TIMEOUTS_MS

    def __init__(
        self,
        name: str,
        cluster: Cluster,
        rng: random.Random,
        plan: Plan,
        deduplication: Deduplication,
    ) -> None:
        self.name = self._first_name = name
        self.deduplication = deduplication
        self.session: tuple[int, int] | None = None
        self.history: list[Operation] = []
        self.request: PendingRequest | None = None
        self._cluster = cluster
        self._rng = rng
        self._plan = plan
        self._session_requested_ms = self._session_used_ms = 0.0
        self._known_indexes: dict[
            str, int
        ] = {}  # last seen mod_index by key; 0 if the key was absent
        self._node = rng.choice(sorted(cluster.nodes))
        self._sequence = 0  # sequence number of the last write, for the session or idempotency key
        self._value_count = 0
        self._rename_count = 0
        self._attempt: Attempt | None = None
        self._stopping = False
        self._after(rng.random() * plan.think_ms, self._next_request)

    def stop(self) -> None:
        """Send no new requests, but finish the one in flight."""
        self._stopping = True

    @property
    def pending_operations(self) -> list[Operation]:
        """The operations of the request in flight, as far as they are known."""
        return [] if self.request is None else self._with_client_name(self.request.operations())

    # ----------------------------------------------------------------- requests

    def _after(self, delay_ms: float, action: Callable[[], None]) -> None:
        self._cluster.agenda.after(delay_ms, action)

    def _next_request(self) -> None:
        if self._stopping:
            return
        if self.deduplication is Deduplication.SESSION and self.session is None:
            self._open_session()
            return
        self.request = self._draw()
        self._send()

    def _draw(self) -> PendingRequest:
        """Choose the next request."""
        return self._draw_native_request()

    def _draw_native_request(self) -> KeyRequest | TransactionRequest:
        rng, plan = self._rng, self._plan
        key = rng.choice(plan.key_names)
        now_ms = self._cluster.agenda.now_ms
        if rng.random() < plan.transaction_ratio:
            return self._draw_transaction(now_ms)
        if rng.random() < plan.read_ratio:
            return KeyRequest(Kind.GET, key, now_ms, lease=rng.random() < plan.lease_read_ratio)
        self._sequence += 1
        kind, _, value, expected = self._draw_write(key)
        return KeyRequest(kind, key, now_ms, value, expected, number=self._sequence)

    def _draw_write(self, key: str) -> Part:
        rng = self._rng
        expected = (
            self._known_indexes.get(key, 0) if rng.random() < self._plan.conditional_ratio else None
        )
        if rng.random() < 0.15:
            return Part(Kind.DELETE, key, None, expected)
        self._value_count += 1
        return Part(Kind.PUT, key, f"{self.name}.{self._value_count}", expected)

    def _draw_transaction(self, now_ms: float) -> TransactionRequest:
        """Draw a transaction that reads and writes some keys, or deletes all keys."""
        rng, keys = self._rng, self._plan.key_names
        self._sequence += 1
        if rng.random() < 0.1:
            parts = [Part(Kind.DELETE, key) for key in keys]
        else:
            parts = [
                Part(Kind.GET, key)
                if rng.random() < self._plan.read_ratio
                else self._draw_write(key)
                for key in rng.sample(keys, rng.randint(1, len(keys)))
            ]
        return build_transaction(now_ms, self._sequence, parts, keys, rng)

    def _open_session(self) -> None:
        token = self._rng.getrandbits(64)
        self._session_requested_ms = self._cluster.agenda.now_ms
        command = OpenSession(self._plan.session_ttl_ms, token, self._plan.max_sessions)

        def submit(node: Node, attempt: Attempt) -> None:
            counted = command._replace(client=node.session_client(self.name))
            node.write(encode_command(counted), None, attempt)

        self._send_attempt(token, submit)

    def _send(self) -> None:
        request, caller = self.request, Caller(self.name, self.deduplication, self.session)
        assert request is not None
        self._send_attempt(request, lambda node, attempt: request.send(node, attempt, caller))

    def _send_attempt(self, request: object, submit: Callable[[Node, Attempt], None]) -> None:
        """Send one attempt to the client's current node."""
        node = self._cluster.nodes[self._node]
        attempt = self._attempt = Attempt(self, node, request)

        def arrive() -> None:
            if node.up:
                submit(node, attempt)
            else:
                attempt.resolve(ConnectionRefusedError())

        self._after(LOCAL_LATENCY_MS * (0.5 + self._rng.random()), arrive)
        self._after(self._rng.choice(self.timeouts_ms), lambda: self._on_timeout(attempt))

    def _on_timeout(self, attempt: Attempt) -> None:
        if self._attempt is attempt:
            self._on_response(attempt, None)

    # ----------------------------------------------------------------- responses

    def on_outcome(self, attempt: Attempt, outcome: object) -> None:
        """Build the response from the node's current state, and deliver it with a delay."""
        if isinstance(attempt.request, PendingRequest):
            outcome = attempt.request.build_response(attempt.node, attempt.committed_index, outcome)
        self._after(
            LOCAL_LATENCY_MS * (0.5 + self._rng.random()),
            lambda: self._on_response(attempt, outcome),
        )

    def _on_response(self, attempt: Attempt, outcome: object) -> None:
        if self._attempt is not attempt:
            return  # the client has given up on this attempt
        self._attempt = None
        if isinstance(attempt.request, PendingRequest):
            self._handle_outcome(attempt.request, outcome)
        else:
            self._session_opened(attempt.request, outcome)

    def _session_opened(self, token: object, outcome: object) -> None:
        is_open = isinstance(outcome, SessionResult) and outcome.status is Status.DONE
        if is_open and isinstance(token, int):
            self.session = (outcome.number, token)
            self._session_used_ms = self._session_requested_ms
            self._sequence = 0
            self._think()
        else:
            self._switch_node()
            self._after(RETRY_DELAY_MS, self._next_request)

    def _handle_outcome(self, request: PendingRequest, outcome: object) -> None:
        if isinstance(outcome, Response):
            self._handle_response(request, outcome)
        elif isinstance(outcome, Result):
            self._handle_rejection(request, outcome)
        else:
            not_applied = isinstance(outcome, NodeError | ConnectionRefusedError)
            request.maybe_applied |= not not_applied or isinstance(outcome, CommitUnknown)
            event = "no response" if outcome is None else type(outcome).__name__
            self._cluster.trace.count(event)
            self._handle_failure(request)

    def _handle_response(self, request: PendingRequest, response: Response) -> None:
        """Record a successful response."""
        if response.result is not None:
            self._session_used_ms = request.began_ms
            if response.result.replayed:
                self._cluster.trace.count("replayed")
        self._record(request, request.completed_operations(response))

    def _handle_rejection(self, request: PendingRequest, result: Result) -> None:
        """Handle a rejection by the state machine. This attempt had no effect."""
        require(result.status is Status.NO_SESSION, "unexpected rejection", request, result)
        self._cluster.trace.count("session expired")
        self.session = None
        unused_ms = self._cluster.agenda.now_ms - self._session_used_ms
        min_lifetime_ms = self._plan.min_session_lifetime_ms
        require(unused_ms >= min_lifetime_ms, "session expired early", self.name, unused_ms)
        if request.maybe_applied:
            self._record_unknown(request)
        else:
            self._think()

    def _handle_failure(self, request: PendingRequest) -> None:
        """Handle an attempt that timed out or failed, by retrying or giving up."""
        self._switch_node()
        if request.is_read or (
            self.deduplication is Deduplication.NONE and not request.maybe_applied
        ):
            self._think()
        elif self.deduplication is Deduplication.NONE:
            self._record_unknown(request)
        else:
            self._after(RETRY_DELAY_MS * self._rng.random(), self._send)

    def _switch_node(self) -> None:
        """Switch nodes. After healing, go round-robin: a removed node may never respond."""
        nodes = sorted(self._cluster.nodes)
        chosen = self._rng.choice(nodes)
        self._node = nodes[nodes.index(self._node) - 1] if self._stopping else chosen

    # ----------------------------------------------------------------- history

    def _record_unknown(self, request: PendingRequest) -> None:
        self._record(request, request.operations())
        self._rename_count += 1
        self.name = f"{self._first_name}'{self._rename_count}"

    def _record(self, request: PendingRequest, operations: list[Operation]) -> None:
        now_ms = self._cluster.agenda.now_ms
        for operation in self._with_client_name(operations):
            is_known = operation.outcome is not Outcome.UNKNOWN
            recorded = operation._replace(ended=now_ms if is_known else inf)
            self.history.append(recorded)
            self._cluster.trace.operation_ended(self._node, recorded)
            if is_known and (operation.transaction is None or operation.outcome is Outcome.DONE):
                self._known_indexes[operation.key] = operation.etag or 0
        outcome = operations[0].outcome if operations else Outcome.UNKNOWN
        self._cluster.trace.count(f"{request.name} {outcome.value}")
        self._think()

    def _with_client_name(self, operations: list[Operation]) -> list[Operation]:
        """Set the client name on the operations."""
        return [
            each._replace(
                client=self.name, transaction=each.transaction and f"{self.name} {each.transaction}"
            )
            for each in operations
        ]

    def _think(self) -> None:
        self.request = None
        self._after(2 * self._plan.think_ms * self._rng.random(), self._next_request)
