"""etcd's calls on a simulated node: the service's own code, and what it needs of a node.

The service waits where the product's greenlets do. Here each call is a greenlet of its own, which
goes on when the world's clock says so.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, cast

from greenlet import GreenletExit, getcurrent, greenlet

from anchor.etcd.errors import EtcdError
from anchor.etcd.service import EtcdService
from anchor.node.consistency import Consistency
from anchor.node.reads.snapshot import ReadSnapshot, read_at_once
from anchor.replica.errors import NodeError, Removed
from anchor.settings import HISTORY_PROTOCOL
from tests.simulation.node import TICK_MS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.etcd.store import Store
    from anchor.fsm import Expiry, KeyRange, KeyValue
    from anchor.node.reads.context import ReadContext
    from anchor.node.reads.snapshot import View
    from anchor.replica.writes import Pending
    from tests.simulation.node import Node

REQUEST_TIMEOUT_MS = 2500.0


def call_service(
    node: Node, invoke: Callable[[EtcdService], object], on_outcome: Callable[[object], None]
) -> None:
    """Have a node do one of the service's calls; ``tell`` what it answers, or how it fails.

    Of a node that loses power meanwhile nothing is told, or None.
    """

    def run() -> None:
        store = cast("Store", NodeStore(node, on_outcome))
        service = EtcdService(store, REQUEST_TIMEOUT_MS / 1000, random_bytes=node.random_bytes)
        try:
            outcome = invoke(service)
        except EtcdError as error:
            outcome = error
        on_outcome(outcome)

    node.do(greenlet(run).switch)


class GreenletWaiter:
    """Somebody who waits for the replica, as :class:`anchor.node.sync.Waiter` does."""

    def __init__(self, node: Node, on_crash: Callable[[object], None]) -> None:
        self.deadline = (node.clock_ms() + REQUEST_TIMEOUT_MS) / 1000
        self._node = node
        self._on_crash = on_crash
        self._greenlet = getcurrent()
        self._is_resolved = self._is_blocked = False
        self._outcome: object = None

    def resolve(self, outcome: object) -> None:
        """Wake up, in a moment."""
        if self._is_resolved:
            return
        self._is_resolved, self._outcome = True, outcome
        self._node.remove_pending(self)
        if not self._node.up:
            self._on_crash(None)
            self._greenlet.throw(GreenletExit)
        elif self._is_blocked:
            self._node.after(0.0, self._greenlet.switch)

    def wait(self) -> Any:  # noqa: ANN401 - what was asked decides what comes back
        """Sleep until there is an outcome; raises a NodeError."""
        if not self._is_resolved:
            self._is_blocked = True
            parent = self._greenlet.parent
            assert parent is not None
            parent.switch()
        if isinstance(self._outcome, NodeError):
            raise self._outcome
        return self._outcome


class StoredView:
    """A node's store as a view: a read takes no simulated time, so nothing changes meanwhile."""

    def __init__(self, node: Node) -> None:
        self.get, self.iterate = node.disk.state.get, node.disk.state.iterate

    def close(self) -> None:
        """There is nothing to let go of."""


class NodeStore:
    """A node as the service knows it: a :class:`anchor.etcd.store.Store`."""

    cluster_id = "one"

    def __init__(self, node: Node, on_crash: Callable[[object], None]) -> None:
        self._node = node
        self._on_crash = on_crash
        machine = self._machine = node.replica.machine
        self.member_id = node.id
        self.watches = node.watches
        self.remembers, self.get_as_of = machine.can_read, machine.get_as_of
        self.replaced_at, self.keys_of_session = machine.replaced_at, machine.keys_of_session
        self.session, self.sessions = machine.session, machine.sessions
        ticks = node.raft.options.election_timeout_ticks
        self.election_timeout_seconds = ticks * TICK_MS / 1000

    # ----------------------------------------------------------------- what it knows

    @property
    def leader_id(self) -> str | None:
        return self._node.raft.leader_id

    @property
    def term(self) -> int:
        return self._node.raft.term

    @property
    def speaks_history(self) -> bool:
        return self._node.raft.cluster_supports(HISTORY_PROTOCOL)

    @property
    def revision(self) -> int:
        return self._machine.revision

    @property
    def compacted(self) -> int:
        return self._machine.compacted

    def seconds_left(self, ending: Expiry) -> float:
        expires_ms = self._machine.expires_at_ms(ending) or 0
        return max(0.0, expires_ms - self._node.replica.clock.estimated_ms()) / 1000

    # ----------------------------------------------------------------- what it does

    def write(self, command: bytes, key: bytes | None, _seconds: float) -> object:
        return self._wait(lambda waiter: self._node.write(command, key, waiter))

    def transact(self, command: bytes, keys: frozenset[bytes] | None, _seconds: float) -> object:
        return self._wait(lambda waiter: self._node.transact(command, keys, waiter))

    def read(self, key: bytes, consistency: Consistency, _seconds: float) -> KeyValue | None:
        committed_index = self._node.committed_index
        self._wait(lambda waiter: self._node.read(consistency, waiter))
        if consistency is Consistency.STALE:
            return self._machine.get(key)
        return self._node.look_up(key.decode(), committed_index)

    def _wait(self, invoke: Callable[[Pending], None]) -> object:
        wait = GreenletWaiter(self._node, self._on_crash)
        invoke(wait)
        return wait.wait()

    def between(
        self, span: KeyRange, revision: int, context: ReadContext
    ) -> Iterable[tuple[bytes, bytes]]:
        """Read a range as ``Node.between`` does."""
        if context.snapshot is None:
            records = read_at_once(self._machine, span, revision, context)
            if records is not None:
                return records
            open_view = partial(cast("Callable[[Node], View]", StoredView), self._node)
            context.snapshot = ReadSnapshot(self._machine, open_view, revision, self._check)
        return context.snapshot.between(span, revision)

    def _check(self) -> None:
        if self._node.raft.is_removed:
            raise Removed("this node was removed from its cluster")
