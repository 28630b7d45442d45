"""Watch clients, and the node's side of a watch stream.

A watcher moves between nodes, reads slowly, and is disconnected in the middle of a line. It must
still receive every change exactly once, in order and grouped by revision, as in the reference
model, or else a compaction error.
"""

from __future__ import annotations

import json
from collections import deque
from typing import TYPE_CHECKING, Any

from anchor.api.kv.watch_format import ChangeFormat, value_fields
from anchor.fsm import KEY_PREFIX, RevokedChanges
from anchor.node.watch.fan_out import WatchScope, watched_range
from anchor.node.watch.paged_payload import PageCache, PagedPayload
from anchor.replica.errors import Compacted, NodeError
from tests.simulation.world.network import LOCAL_LATENCY_MS
from tests.support.raft.invariants import require

if TYPE_CHECKING:
    import random

    from anchor.fsm import KeyValue
    from tests.simulation.plan import Plan
    from tests.simulation.world.cluster import Cluster
    from tests.simulation.world.node import Node

STAY_MS = 1500.0  # average time on one node
RECONNECT_MS = 200.0  # maximum delay before reconnecting after a node ends the stream
FINAL_STAY_MS = 400.0  # after healing, switch nodes if the watch has not caught up by then
READ_DELAYS_MS = (LOCAL_LATENCY_MS, 30.0, 300.0)
MAX_UNREAD_BYTES = 1000  # above this, the node waits for the client to read


class WatchStream:
    """The node's side of one watch, which :mod:`anchor.api.kv.watch` runs in a greenlet."""

    def __init__(
        self, node: Node, watcher: Watcher, scope: WatchScope, encoding: ChangeFormat
    ) -> None:
        self.revision = watcher.revision
        self.unread: deque[bytes] = deque()
        self._node = node
        self._start_count = node.start_count
        self._watcher = watcher
        self._scope = scope
        self._encoding = encoding
        self._is_synced = False
        self._is_closed = False
        node.do(self._begin)

    @property
    def is_connected(self) -> bool:
        """Whether the stream is still open and its node has not restarted."""
        return self._node.up and self._node.start_count == self._start_count and not self._is_closed

    @property
    def is_drained(self) -> bool:
        """Whether the client has read every change that the node has applied."""
        is_synced = self._is_synced and self.revision == self._node.replica.machine.revision
        return self.is_connected and is_synced and not self.unread

    def close(self) -> None:
        """Close the stream from the client's side."""
        if self.is_connected:
            self._is_closed = True
            self._node.after(0.0, self._leave)

    def _leave(self) -> None:
        self._node.watches.unsubscribe(self, self._scope, self._encoding)
        self._node.watches.cancel_call(self._wake)

    def on_read(self) -> None:
        """Resume sending if the client's read has freed buffer space."""
        if not self._is_synced and self.is_connected and not self._is_full:
            self._node.do(self.catch_up)

    def _begin(self) -> None:
        """Reject a compacted start revision, even if its changes are still cached."""
        oldest = self._node.replica.machine.compacted
        if self.revision < oldest:
            self._finish(Compacted(oldest))
        else:
            self.catch_up()

    def _finish(self, error: NodeError) -> None:
        self._is_synced = False
        self._is_closed = True
        self._send(self._encoding.error_event(error))

    def catch_up(self) -> None:
        """Send missed changes from the history until caught up or the buffer is full."""
        if self._is_synced or self._is_closed:
            return
        watches, machine = self._node.watches, self._node.replica.machine
        try:
            watches.check()
            if machine.revision < self.revision:  # the client's previous node was further ahead
                watches.call_at(self.revision, self._wake)
                return
            while not self._is_full:
                if watches.subscribe(self, self._scope, self._encoding, self.revision):
                    self._is_synced = True
                    return
                key_range = watched_range(self._scope, self._encoding)
                changes, self.revision = watches.changes_after(self.revision, key_range)
                if isinstance(changes, RevokedChanges):
                    payload = PagedPayload(changes, self._scope, self._encoding, PageCache())
                    payload.prepare(pause=lambda: None)
                    if len(payload):
                        self._send(payload[:])
                elif changes:
                    self._send(b"".join(self._encoding.changes(changes)))
        except NodeError as error:
            self._finish(error)

    def _wake(self) -> None:
        self._node.after(0.0, self.catch_up)

    @property
    def _is_full(self) -> bool:
        return sum(map(len, self.unread)) > MAX_UNREAD_BYTES

    def _send(self, payload: bytes) -> None:
        self.unread.append(payload)
        if len(self.unread) == 1:
            self._watcher.schedule_read(self)

    # ----------------------------------------------------------------- fan-out callbacks

    def deliver(self, payload: bytes, revision: int) -> bool:
        """Send a payload. Return False if the buffer is full or the stream is closed."""
        self.revision = revision
        self._send(payload)
        self._is_synced = not self._is_full and not self._is_closed
        return self._is_synced

    def fall_behind(self, revision: int) -> None:
        """Switch to catching up from the history after this revision."""
        self.revision = revision
        self._is_synced = False
        self._wake()

    def cancel(self, error: NodeError) -> None:
        """End the stream with an error."""
        self._finish(error)


class Watcher:
    """A client that watches a key or a prefix."""

    def __init__(self, cluster: Cluster, rng: random.Random, plan: Plan) -> None:
        self.revision = 1  # all changes up to this revision have been received
        self._cluster = cluster
        self._rng = rng
        self._read_delay_ms = rng.choice(READ_DELAYS_MS)  # time to read one payload
        all_keys = "" if plan.ttl_holders else "k"
        key = rng.choice([all_keys, *plan.key_names])
        is_prefix = key == all_keys or rng.random() < 0.5
        self._scope = WatchScope(KEY_PREFIX + key.encode(), is_prefix=is_prefix)
        self._encoding = ChangeFormat(previous=rng.random() < 0.5, chunked=False)
        self._next_change = 0  # index of the next expected change in the reference model
        self._partial_events: list[
            dict[str, Any]
        ] = []  # events of a revision that is not complete yet
        self._stream: WatchStream | None = None
        self._stopping = False
        self._after(0.0)

    def _after(self, delay_ms: float) -> None:
        self._cluster.agenda.after(delay_ms, self._switch_node, self._stream)

    def stop(self) -> None:
        """After healing, catch up and stay on one node."""
        self._stopping = True
        self._read_delay_ms = LOCAL_LATENCY_MS
        self._after(0.0)

    @property
    def is_caught_up(self) -> bool:
        """Whether the watcher has received every change that the leader has applied."""
        leader = self._cluster.leader()
        return (
            leader is not None
            and self._stream is not None
            and self._stream.is_drained
            and self._stream.revision == leader.replica.machine.revision
        )

    def check(self) -> None:
        """Check at the end of the run that no change was missed."""
        if self._stream is not None:
            self._verify_up_to(self._stream.revision)

    # ----------------------------------------------------------------- reconnecting

    def _switch_node(self, stream: WatchStream | None) -> None:
        """Switch to a random node, unless the stream has already been replaced."""
        if stream is not self._stream or (self._stopping and self.is_caught_up):
            return
        self._disconnect()
        node = self._rng.choice(list(self._cluster.nodes.values()))
        if node.up:
            self._begin(node)
        stay_ms = FINAL_STAY_MS if self._stopping else 2 * STAY_MS * self._rng.random()
        self._after(stay_ms)

    def _begin(self, node: Node) -> None:
        self._cluster.trace.count("watch")
        self._stream = WatchStream(node, self, self._scope, self._encoding)

    def _disconnect(self) -> None:
        """Disconnect after receiving a random prefix of the unread bytes."""
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.close()
            rest = b"".join(stream.unread)
            self._receive(rest[: self._rng.randint(0, len(rest))])
        self._partial_events.clear()

    # ----------------------------------------------------------------- receiving

    def schedule_read(self, stream: WatchStream) -> None:
        """Schedule a read of the stream's buffer."""
        delay_ms = self._read_delay_ms * (0.5 + self._rng.random())
        self._cluster.agenda.after(delay_ms, self._read, stream)

    def _read(self, stream: WatchStream) -> None:
        if stream is self._stream and stream.unread:
            is_closed = self._receive(stream.unread.popleft())
            if stream.unread:
                self.schedule_read(stream)
            elif is_closed:
                self._after(RECONNECT_MS * self._rng.random())
            stream.on_read()

    def _receive(self, payload: bytes) -> bool:
        """Process the complete lines of a payload. Return whether the stream has ended."""
        for line in payload.split(b"\n")[:-1]:
            document = json.loads(line)
            if "error" in document:
                self._cluster.trace.count(f"watch ended: {document['error']}")
                if document["error"] == "compacted":
                    self._skip_to(document["oldest_revision"])
                return True
            if "key" in document:
                self._partial_events.append(document)
            if "more" not in document:
                self._verify_up_to(document["revision"])
        return False

    def _skip_to(self, revision: int) -> None:
        """Skip to the oldest revision, checking that the compaction error was justified."""
        require(revision > self.revision, "spurious compaction error", revision, self.revision)
        self.revision = revision
        changes = self._cluster.reference.model.changes
        while self._next_change < len(changes) and changes[self._next_change][0] <= revision:
            self._next_change += 1

    def _verify_up_to(self, revision: int) -> None:
        """Compare the events received up to this revision with the reference model."""
        received, self._partial_events = self._partial_events, []
        expected = []
        changes = self._cluster.reference.model.changes
        while self._next_change < len(changes) and changes[self._next_change][0] <= revision:
            at, key, after, before = changes[self._next_change]
            self._next_change += 1
            if self._scope.contains(KEY_PREFIX + key):
                expected.append(self._expected_event(at, key, after, before))
        for document in expected[:-1]:
            document["more"] = True
        require(
            received == expected, "wrong watch events", self.revision, revision, received, expected
        )
        self.revision = revision

    def _expected_event(
        self, revision: int, key: bytes, after: KeyValue | None, before: KeyValue | None
    ) -> dict[str, Any]:
        """Return the expected watch event for a change."""
        kind = "put"
        if after is None:
            has_expired = revision in self._cluster.reference.model.expired
            kind = "expire" if has_expired else "delete"
        document: dict[str, Any] = {"revision": revision, "type": kind, "key": key.decode()}
        if after is not None:
            document |= value_fields(after)
        if self._encoding.previous and before is not None:
            document["previous"] = value_fields(before)
        return document
