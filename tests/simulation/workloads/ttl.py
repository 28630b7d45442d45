"""Key expiry: a model of when keys must expire, and clients that keep keys alive.

A key must never expire before its TTL, and must expire eventually once it is no longer renewed.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING

from anchor.fsm import (
    CloseSession,
    KeepAlive,
    Lifetime,
    OpenSession,
    Result,
    SessionResult,
    SessionSequence,
    Status,
    Transaction,
    Write,
    encode_command,
    session_id,
)
from anchor.fsm.encoding.commands import encode_write
from tests.simulation.world.network import LOCAL_LATENCY_MS
from tests.support.linearizability import Kind, Operation, Outcome
from tests.support.raft.invariants import require

if TYPE_CHECKING:
    import random
    from collections.abc import Callable

    from anchor.fsm import Command, KeyValue
    from tests.simulation.plan import Plan
    from tests.simulation.world.cluster import Cluster
    from tests.simulation.world.node import Node
    from tests.support.fsm.model import Model

SECOND_MS = 1000
GRACE_MS = 3000
CLIENT_KEY_PREFIX = b"k"  # the prefix of the keys that key-value clients use
REQUEST_TIMEOUT_MS = 2500.0
_NON_RENEWING_STATUSES = (
    Status.NO_SESSION, Status.SEQUENCE_GAP, Status.SEQUENCE_TOO_OLD, Status.REUSED,
)  # fmt: skip


def without_queue_position(stored: KeyValue | None) -> KeyValue | None:
    """Clear the key's position in the expiry queue, which is internal and changes silently."""
    if stored is None or stored.expiry is None:
        return stored
    return stored._replace(expiry=stored.expiry._replace(due_ms=0))


class ExpiryModel:
    """Computes which keys and sessions expire, from the clock and the terms in the log."""

    def __init__(self, model: Model) -> None:
        self.holders: dict[bytes, TtlHolder] = {}
        self.renewals: dict[int, list[Result | SessionResult]] = defaultdict(list)  # by session
        self._model = model
        self._sessions: dict[bytes, tuple[int, int]] = {}  # (TTL, time of last use) by session
        self._term = self._restarted_ms = self._elected_ms = 0
        self.limits_grace = False

    def keys(self) -> list[bytes]:
        """Return all keys that have a TTL or a session."""
        return [key for key, stored in self._model.keys.items() if stored.expiry is not None]

    def operations(self) -> list[Operation]:
        """Return the changes to keys of TTL and lock clients, for the check across revisions."""
        return [
            Operation(
                "others",
                Kind.DELETE if after is None else Kind.PUT,
                key.decode(),
                0.0,
                outcome=Outcome.DONE,
                value=None if after is None else after.value.decode(),
                etag=None if after is None else after.mod_index,
                revision=revision,
                transaction=f"others at {revision}",
            )
            for revision, key, after, _ in self._model.changes
            if not key.startswith(CLIENT_KEY_PREFIX)
        ]

    def observe_term(self, term: int) -> None:
        """Note an election, which restarts every TTL unless the grace period is limited."""
        if term != self._term:
            self._term, self._elected_ms = term, self._model.clock_ms
            if not self.limits_grace:
                self._restarted_ms = self._elected_ms

    def _expiry_ms(self, renewed_ms: int, ttl_ms: int) -> int:
        deadline_ms = max(renewed_ms, self._restarted_ms) + ttl_ms
        grace_ms = min(ttl_ms, GRACE_MS)
        elected_ms = max(self._elected_ms, int(self.limits_grace))  # the clock begins at 1
        return min(max(deadline_ms, elected_ms + grace_ms), deadline_ms + grace_ms)

    def advance_clock(self, clock_ms: int) -> None:
        """Advance the clock and expire the sessions and keys that are due."""
        model = self._model
        before_ms, model.clock_ms = model.clock_ms, max(model.clock_ms, clock_ms)
        due_ms = model.clock_ms // SECOND_MS * SECOND_MS
        if not model.revision:
            due_ms = model.clock_ms if due_ms > before_ms else 0
        for session, (ttl_ms, used_ms) in sorted(self._sessions.items()):
            if self._expiry_ms(used_ms, ttl_ms) <= due_ms:
                self._expire_session(session)
        self._expire_keys(due_ms)

    def _expire_keys(self, due_ms: int) -> None:
        queued = []
        for key, stored in self._model.keys.items():
            if stored.expiry is not None and 0 < stored.expiry.due_ms <= due_ms:
                queued.append((stored.expiry.due_ms, key))
        for _, key in sorted(queued):
            stored = self._model.keys[key]
            assert stored.expiry is not None
            expires_ms = self._expiry_ms(stored.expiry.since_ms, stored.expiry.ttl_ms)
            if expires_ms <= due_ms:
                self._expire([key])
            else:
                later = stored.expiry._replace(due_ms=expires_ms)
                self._model.keys[key] = stored._replace(expiry=later)

    def _expire_session(self, session: bytes) -> None:
        del self._sessions[session]
        attached = [key for key in self.keys() if self._model.keys[key].expiry[3] == session]  # type: ignore[index]
        if attached:
            self._expire(attached)

    def _expire(self, keys: list[bytes]) -> None:
        self._model.expire(keys)
        for key in keys:
            if key in self.holders:
                self.holders[key].on_expired()

    def observe(self, command: Command, result: Result | SessionResult) -> None:
        """Track which sessions exist and when they were last used."""
        now_ms = self._model.clock_ms
        if isinstance(command, KeepAlive):
            self.renewals[command.session].append(result)
        if isinstance(result, SessionResult):
            if result.status is not Status.DONE:
                return
            assert isinstance(command, OpenSession | KeepAlive | CloseSession)
            if isinstance(command, OpenSession):
                self._model.sessions[result.number] = session_id(result.number, command.token)
            session = self._model.sessions[result.number]
            if isinstance(command, CloseSession):
                self._sessions.setdefault(session, (0, 0))
                self._expire_session(session)
            else:
                self._sessions[session] = result.ttl_ms, now_ms
        elif isinstance(command, Write | Transaction) and isinstance(
            command.dedup, SessionSequence
        ):
            session = command.dedup.session
            renews = not result.replayed and result.status not in _NON_RENEWING_STATUSES
            if renews and session in self._sessions:  # other checks cover expired sessions
                self._sessions[session] = self._sessions[session][0], now_ms


class TtlHolder:
    """A client that keeps a key alive by renewing its TTL or its session.

    It occasionally skips renewals. It sends each request to a random node and never retries. For
    half of its sessions it chooses the ID and uses no token, as etcd clients do.
    """

    def __init__(self, number: int, cluster: Cluster, rng: random.Random, plan: Plan) -> None:
        self._key = b"t%d" % number  # no other client writes it
        self._has_session = number % 2 == 1
        self._session: tuple[int, int] | None = None
        self._cluster = cluster
        self._rng = rng
        self._ttl_ms = plan.key_ttl_ms
        self._min_lifetime_ms = plan.min_lifetime_ms(plan.key_ttl_ms)
        self._renewed_ms: float | None = None  # send time of the last successful renewal
        self._is_stopping = False
        cluster.reference.expiry.holders[self._key] = self
        cluster.agenda.after(self._ttl_ms * rng.random(), self._step)

    def stop(self) -> None:
        """Stop renewing."""
        self._is_stopping = True

    def on_expired(self) -> None:
        """Check the key's lifetime when a member has just applied its expiry."""
        self._cluster.trace.count("key expired")
        if self._renewed_ms is not None:
            lifetime_ms = self._cluster.agenda.now_ms - self._renewed_ms
            require(
                lifetime_ms >= self._min_lifetime_ms, "key expired early", self._key, lifetime_ms
            )
        self._renewed_ms = self._session = None

    def _step(self) -> None:
        if self._is_stopping:
            return
        node = self._rng.choice(list(self._cluster.nodes.values()))
        # The API rejects TTLs until all members support them.
        if node.up and node.replica.machine.revision:
            self._renew(node)
        skips = self._rng.random() < 0.1
        self._cluster.agenda.after(self._ttl_ms * (3.0 if skips else 0.3), self._step)

    def _renew(self, node: Node) -> None:
        began_ms = self._cluster.agenda.now_ms
        if not self._has_session:
            self._write(node, Lifetime(self._ttl_ms), lambda: self._renewed(began_ms))
        elif self._session is None:
            token = self._rng.getrandbits(64)
            chosen = token if token % 2 else 0
            command = OpenSession(
                self._ttl_ms, token, 100, chosen, client=node.session_client("ttl")
            )

            def attach_key(result: Result | SessionResult) -> None:
                assert isinstance(result, SessionResult)
                if self._session is not None:
                    return  # an earlier response has already set the key's session
                self._session = result.number, 0 if chosen else token
                ends = Lifetime(session=session_id(*self._session))
                self._write(node, ends, lambda: self._renewed(began_ms))

            node.write(encode_command(command), None, SuccessCallback(node, attach_key))
        else:
            keep_alive = encode_command(KeepAlive(*self._session))
            node.write(keep_alive, None, SuccessCallback(node, lambda _: self._renewed(began_ms)))

    def _write(self, node: Node, ends: Lifetime, on_success: Callable[[], None]) -> None:
        command = encode_write(Write(self._key, b"here", lifetime=ends))
        node.write(command, self._key, SuccessCallback(node, lambda _: on_success()))

    def _renewed(self, began_ms: float) -> None:
        if self._key in self._cluster.reference.model.keys:
            self._renewed_ms = max(began_ms, self._renewed_ms or 0.0)


class SuccessCallback:
    """A pending request that calls a callback if it succeeds."""

    def __init__(self, node: Node, on_success: Callable[[Result | SessionResult], None]) -> None:
        self.deadline = (node.clock_ms() + REQUEST_TIMEOUT_MS) / 1000
        self._node = node
        self._on_success: Callable[[Result | SessionResult], None] | None = on_success

    def resolve(self, outcome: object) -> None:
        on_success, self._on_success = self._on_success, None
        if on_success is None:
            return
        self._node.remove_pending(self)
        if isinstance(outcome, Result | SessionResult) and outcome.status is Status.DONE:
            self._node.after(LOCAL_LATENCY_MS, lambda: on_success(outcome))
