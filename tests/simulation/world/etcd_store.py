"""Runs the real etcd service on a simulated node.

The service blocks where the product's greenlets do. Each call runs in its own greenlet, which the
scheduler resumes.
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from greenlet import GreenletExit, getcurrent, greenlet

from anchor.etcd.errors import EtcdError
from anchor.etcd.service import EtcdService
from anchor.event_loop.budget import ReclaimingBudget
from anchor.fsm import LiveKeys, load_revocations
from anchor.node.consistency import Consistency
from anchor.node.reads.caches import ReadCaches
from anchor.node.reads.snapshot import ReadSnapshot, read_at_once
from anchor.node.requests.request import WriteKey
from anchor.replica.errors import NodeError, Removed, UpgradeInProgress
from tests.simulation.world.node import TICK_MS
from tests.simulation.world.old_release import HISTORY_PROTOCOL
from tests.support.fsm.counting import counter_of, finish

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.api.store import ApiStore
    from anchor.etcd.services.auth import UserAdmin
    from anchor.fsm import Expiry, KeyRange, KeyValue, StateMachine
    from anchor.node.reads.context import ReadContext
    from anchor.node.requests.request import Read
    from anchor.node.store import Store
    from anchor.replica.writes import Pending
    from tests.simulation.world.node import Node

REQUEST_TIMEOUT_MS = 2500.0


def call_service(
    node: Node, invoke: Callable[[EtcdService], object], on_outcome: Callable[[object], None]
) -> None:
    """Run one service call on a node and pass its response or error to ``on_outcome``.

    If the node crashes meanwhile, ``on_outcome`` gets None or is not called.
    """

    def run() -> None:
        store = cast("Store", NodeStore(node, on_outcome))
        users = cast("UserAdmin", SimpleNamespace(requires_tls=False))  # no workload logs in
        service = EtcdService(
            store, REQUEST_TIMEOUT_MS / 1000, user_admin=users, random_bytes=node.random_bytes
        )
        try:
            outcome = invoke(service)
        except EtcdError as error:
            outcome = error
        on_outcome(outcome)

    node.do(greenlet(run).switch)


class GreenletWaiter:
    """Blocks a greenlet until the replica resolves it, like the product's waiter."""

    def __init__(self, node: Node, on_crash: Callable[[object], None]) -> None:
        self.deadline = (node.clock_ms() + REQUEST_TIMEOUT_MS) / 1000
        self._node = node
        self._on_crash = on_crash
        self._greenlet = getcurrent()
        self._is_resolved = self._is_blocked = False
        self._outcome: object = None

    def resolve(self, outcome: object) -> None:
        """Store the outcome and schedule the greenlet to resume."""
        if self._is_resolved:
            return
        self._is_resolved, self._outcome = True, outcome
        self._node.remove_pending(self)
        if not self._node.up:
            self._on_crash(None)
            self._greenlet.throw(GreenletExit)
        elif self._is_blocked:
            self._node.after(0.0, self._greenlet.switch)

    def wait(self) -> Any:
        """Block until there is an outcome and return it, or raise it if it is a NodeError."""
        if not self._is_resolved:
            self._is_blocked = True
            parent = self._greenlet.parent
            assert parent is not None
            parent.switch()
        if isinstance(self._outcome, NodeError):
            raise self._outcome
        return self._outcome


class StoredView:
    """A read view of a node's store. Reads take no simulated time, so no snapshot is needed."""

    def __init__(self, node: Node) -> None:
        live = LiveKeys(node.disk.state, load_revocations(node.disk.state))
        self.get, self.iterate = live.get, live.iterate

    def set_keys_only(self, *, keys_only: bool) -> None:
        """Do nothing: the simulated store keeps its records whole."""

    def close(self) -> None:
        """Do nothing: the view holds no resources."""


def machine_store(machine: StateMachine) -> ApiStore:
    """Return an open store whose local reads are those of a state machine."""
    authorizer = SimpleNamespace(may_read=lambda _key: True)
    return cast("ApiStore", SimpleNamespace(reads=machine, state=machine, authorizer=authorizer))


class NodeStore:
    """Adapts a simulated node to :class:`anchor.node.store.Store` and its parts."""

    cluster_id = "one"

    def __init__(self, node: Node, on_crash: Callable[[object], None]) -> None:
        self._node = node
        self._on_crash = on_crash
        self.reads = self.state = self.admin = self
        self.activated_alarms = tuple
        machine = self._machine = node.replica.machine
        self._caches = ReadCaches(machine, ReclaimingBudget(1 << 20))
        self.member_id = node.id
        self.watches = node.watches
        self.can_read, self.get_as_of = machine.can_read, machine.get_as_of
        self.replaced_at = machine.replaced_at
        self.would_compact = machine.would_compact
        self.session, self.sessions = machine.session, machine.sessions
        ticks = node.raft.options.election_timeout_ticks
        self.election_timeout_seconds = ticks * TICK_MS / 1000

    # ----------------------------------------------------------------- state

    @property
    def leader_id(self) -> str | None:
        return self._node.raft.leader_id

    @property
    def term(self) -> int:
        return self._node.raft.term

    @property
    def revision(self) -> int:
        return self._machine.revision

    @property
    def compacted(self) -> int:
        return self._machine.compacted

    def seconds_left(self, ending: Expiry) -> float:
        expires_ms = self._machine.expires_at_ms(ending) or 0
        return max(0.0, expires_ms - self._node.replica.clock.estimated_ms()) / 1000

    # ----------------------------------------------------------------- requests

    def write(
        self, command: bytes, key: bytes | None, _seconds: float, _requester: object = None
    ) -> object:
        return self._wait(lambda waiter: self._node.write(command, key, waiter))

    def transact(
        self,
        command: bytes,
        keys: frozenset[bytes] | None,
        _seconds: float,
        _requester: object = None,
    ) -> object:
        return self._wait(lambda waiter: self._node.transact(command, keys, waiter))

    def read(
        self, key: bytes, consistency: Consistency, _seconds: float, _requester: object = None
    ) -> KeyValue | None:
        committed_index = self._node.committed_index
        self._wait(lambda waiter: self._node.read(consistency, waiter))
        if consistency is Consistency.STALE:
            return self._machine.get(key)
        return self._node.look_up(key.decode(), committed_index)

    def submit(self, request: Read | WriteKey, on_done: Callable[[object], None]) -> None:
        """Serve a request. This blocks, so that the caller never has to wait on gevent's hub."""
        if isinstance(request, WriteKey):
            try:
                outcome = self.write(request.command, request.key, request.timeout_seconds)
            except NodeError as error:
                outcome = error
            on_done(outcome)
            return
        found = self.read(request.key, request.consistency, request.timeout_seconds)
        on_done((found, self.revision))

    def authorize_reads(self, _transaction: object) -> None:
        """Allow everything: a simulated cluster has no users."""

    def _wait(self, invoke: Callable[[Pending], None]) -> object:
        if self._node.protocol < HISTORY_PROTOCOL:
            raise UpgradeInProgress("this release lacks etcd's API")
        wait = GreenletWaiter(self._node, self._on_crash)
        invoke(wait)
        return wait.wait()

    def scan(self, span: KeyRange, revision: int, context: ReadContext) -> NodeCursor:
        return NodeCursor(self, span, revision, context)

    def keys_of_session(self, session: bytes, _context: ReadContext) -> list[bytes]:
        return self._machine.keys_of_session(session)

    def _check(self) -> None:
        if self._node.raft.is_removed:
            raise Removed("this node was removed from its cluster")


class NodeCursor(NamedTuple):
    """Reads a range as the product's ``Cursor`` does, but never waits for a scan slot."""

    store: NodeStore
    span: KeyRange
    revision: int
    context: ReadContext

    @property
    def caches(self) -> ReadCaches:
        return self.store._caches

    def read(self, limit: int = 0, *, keys_only: bool = False) -> Iterable[tuple[bytes, bytes]]:
        store, span, revision, context = self
        head: list[tuple[bytes, bytes]] = []
        if context.snapshot is None:
            records = read_at_once(
                store._machine, span, revision, context, limit, head, keys_only=keys_only
            )
            if records is not None:
                return records
        return self.pin().between(span, revision, limit, head, keys_only=keys_only)

    def pin(self) -> ReadSnapshot:
        store, _, revision, context = self
        if context.snapshot is None:
            context.snapshot = ReadSnapshot(
                store._machine, lambda _pause: StoredView(store._node), revision, store._check
            )
        return context.snapshot

    def count(self) -> int | None:
        return finish(self._counter().count(self.span, self.revision))

    def start_of_last(self, keys: int) -> bytes:
        return finish(self._counter().start_of_last(self.span, self.revision, keys))

    def _counter(self):
        return counter_of(self.store._machine, self.store._node.disk.state)
