"""Keys that end: when they have to by the log, and clients whose keys they are.

What may never be: a key that ends before its time, or one that stays for ever.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm import (
    CloseSession,
    Ends,
    InSession,
    KeepAlive,
    OpenSession,
    Result,
    SessionResult,
    Status,
    Transaction,
    Write,
    encode_command,
    encode_write,
    session_id,
)
from tests.linearizability import Kind, Operation, Outcome
from tests.raft.invariants import require
from tests.simulation.network import CLOSE_MS

if TYPE_CHECKING:
    import random
    from collections.abc import Callable

    from anchor.fsm import Command, KeyValue
    from tests.fsm.model import Model
    from tests.simulation.cluster import Cluster
    from tests.simulation.node import Node
    from tests.simulation.plan import Plan

SECOND_MS = 1000
GRACE_MS = 3000
KEYS_OF_CLIENTS = b"k"  # so they begin, and no others
REQUEST_MS = 2500.0
_NOT_USED = (
    Status.NO_SESSION, Status.SEQUENCE_GAP, Status.SEQUENCE_FORGOTTEN, Status.REUSED,
)  # fmt: skip


def without_place(found: KeyValue | None) -> KeyValue | None:
    """Leave out where it stands in line: that changes, and nobody is told."""
    if found is None or found.ending is None:
        return found
    return found._replace(ending=found.ending._replace(due_ms=0))


class Endings:
    """What ends by the time that is in the log, and the terms."""

    def __init__(self, model: Model) -> None:
        self.tenants: dict[bytes, Tenant] = {}
        self._model = model
        self._sessions: dict[bytes, tuple[int, int]] = {}  # their ttl, and when they were used
        self._term = self._restarted_ms = self._elected_ms = 0
        self.limits_grace = False

    def keys(self) -> list[bytes]:
        """All there are that end."""
        return [key for key, held in self._model.keys.items() if held.ending is not None]

    def operations(self) -> list[Operation]:
        """What became of keys that no client writes, for who looks at all revisions."""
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
            )
            for revision, key, after, _ in self._model.changes
            if not key.startswith(KEYS_OF_CLIENTS)
        ]

    def see_term(self, term: int) -> None:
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

    def pass_time(self, clock_ms: int) -> None:
        """End what is due."""
        model = self._model
        before_ms, model.clock_ms = model.clock_ms, max(model.clock_ms, clock_ms)
        due_ms = model.clock_ms // SECOND_MS * SECOND_MS
        if not model.revision:
            due_ms = model.clock_ms if due_ms > before_ms else 0
        for called, (ttl_ms, used_ms) in sorted(self._sessions.items()):
            if self._expiry_ms(used_ms, ttl_ms) <= due_ms:
                self._end_session(called)
        self._end_timed(due_ms)

    def _end_timed(self, due_ms: int) -> None:
        in_line = []
        for key, held in self._model.keys.items():
            if held.ending is not None and 0 < held.ending.due_ms <= due_ms:
                in_line.append((held.ending.due_ms, key))
        for _, key in sorted(in_line):
            held = self._model.keys[key]
            assert held.ending is not None
            end_ms = self._expiry_ms(held.ending.since_ms, held.ending.ttl_ms)
            if end_ms <= due_ms:
                self._end([key])
            else:
                later = held.ending._replace(due_ms=end_ms)
                self._model.keys[key] = held._replace(ending=later)

    def _end_session(self, called: bytes) -> None:
        del self._sessions[called]
        held = [key for key in self.keys() if self._model.keys[key].ending[3] == called]  # type: ignore[index]
        if held:
            self._end(held)

    def _end(self, keys: list[bytes]) -> None:
        self._model.end(keys)
        for key in keys:
            if key in self.tenants:
                self.tenants[key].see_end()

    def see(self, command: Command, result: Result | SessionResult) -> None:
        """Know of the sessions that there are, and when they were used."""
        now_ms = self._model.clock_ms
        if isinstance(result, SessionResult):
            if result.status is not Status.DONE:
                return
            assert isinstance(command, OpenSession | KeepAlive | CloseSession)
            if isinstance(command, OpenSession):
                self._model.sessions[result.number] = session_id(result.number, command.token)
            called = self._model.sessions[result.number]
            if isinstance(command, CloseSession):
                self._sessions.setdefault(called, (0, 0))
                self._end_session(called)
            else:
                self._sessions[called] = result.ttl_ms, now_ms
        elif isinstance(command, Write | Transaction) and isinstance(command.once, InSession):
            called = command.once.session
            is_use = not result.replayed and result.status not in _NOT_USED
            if is_use and called in self._sessions:  # others see to it that none is used that ended
                self._sessions[called] = self._sessions[called][0], now_ms


class Tenant:
    """A client that has a key as long as it renews it, or the session that holds it.

    Now and then it forgets to. It asks one node after the other, and never twice for the same. Of
    half its sessions it chooses the number, and knows nothing else of them, as etcd's clients do.
    """

    def __init__(self, number: int, cluster: Cluster, chance: random.Random, plan: Plan) -> None:
        self._key = b"t%d" % number  # no other client writes it
        self._has_session = number % 2 == 1
        self._session: tuple[int, int] | None = None
        self._cluster = cluster
        self._chance = chance
        self._ttl_ms = plan.tenancy_ms
        self._lasts_ms = plan.lasts_ms(plan.tenancy_ms)
        self._renewed_ms: float | None = None  # when it asked for what was done last
        self._is_stopping = False
        cluster.chronicle.endings.tenants[self._key] = self
        cluster.agenda.after(self._ttl_ms * chance.random(), self._go_on)

    def stop(self) -> None:
        """Renew nothing more."""
        self._is_stopping = True

    def see_end(self) -> None:
        """The key has ended, by what a member has just applied."""
        self._cluster.trace.count("key ended")
        if self._renewed_ms is not None:
            lasted_ms = self._cluster.agenda.now_ms - self._renewed_ms
            require(lasted_ms >= self._lasts_ms, "a key ended early", self._key, lasted_ms)
        self._renewed_ms = self._session = None

    def _go_on(self) -> None:
        if self._is_stopping:
            return
        node = self._chance.choice(list(self._cluster.nodes.values()))
        # Before all members know of it, the API refuses to write such a key.
        if node.up and node.replica.machine.revision:
            self._ask(node)
        forgets = self._chance.random() < 0.1
        self._cluster.agenda.after(self._ttl_ms * (3.0 if forgets else 0.3), self._go_on)

    def _ask(self, node: Node) -> None:
        began_ms = self._cluster.agenda.now_ms
        if not self._has_session:
            self._write(node, Ends(self._ttl_ms), lambda: self._renewed(began_ms))
        elif self._session is None:
            token = self._chance.getrandbits(64)
            chosen = token if token % 2 else 0
            opened = OpenSession(self._ttl_ms, token, 100, chosen)

            def hold(result: Result | SessionResult) -> None:
                assert isinstance(result, SessionResult)
                if self._session is not None:
                    return  # of another question, which was answered sooner: the key is of that
                self._session = result.number, 0 if chosen else token
                ends = Ends(session=session_id(*self._session))
                self._write(node, ends, lambda: self._renewed(began_ms))

            node.write(encode_command(opened), None, Told(node, hold))
        else:
            alive = encode_command(KeepAlive(*self._session))
            node.write(alive, None, Told(node, lambda _: self._renewed(began_ms)))

    def _write(self, node: Node, ends: Ends, done: Callable[[], None]) -> None:
        command = encode_write(Write(self._key, b"here", ends=ends))
        node.write(command, self._key, Told(node, lambda _: done()))

    def _renewed(self, began_ms: float) -> None:
        if self._key in self._cluster.chronicle.model.keys:
            self._renewed_ms = max(began_ms, self._renewed_ms or 0.0)


class Told:
    """Waits for an answer, and tells it if it was done."""

    def __init__(self, node: Node, done: Callable[[Result | SessionResult], None]) -> None:
        self.deadline = (node.clock_ms() + REQUEST_MS) / 1000
        self._node = node
        self._done: Callable[[Result | SessionResult], None] | None = done

    def resolve(self, outcome: object) -> None:
        """Be told."""
        done, self._done = self._done, None
        if done is None:
            return
        self._node.served(self)
        if isinstance(outcome, Result | SessionResult) and outcome.status is Status.DONE:
            self._node.after(CLOSE_MS, lambda: done(outcome))
