"""The body of a response of ``/locks/wait``, as the real client code reads it."""

from __future__ import annotations

from urllib.parse import parse_qs

from anchor.api.http.target import parse_duration
from anchor.client.errors import Unreachable
from anchor.fsm import KEY_PREFIX
from anchor.node.reads.lock_queues import LockQueue
from anchor.replica.errors import NodeError
from tests.simulation.workloads.process import Signal
from tests.simulation.world.etcd_store import StoredView

POLL_MS = 30.0


def read_queue(node, name):
    """Return the node's own queue for its current state."""
    node.replica.machine.flush()
    queue, records = LockQueue(name + b"/"), StoredView(node).iterate(KEY_PREFIX + name + b"/")
    queue.apply((key.removeprefix(KEY_PREFIX), record, None) for key, record in records)
    return queue


def state_of(node, key):
    queue = read_queue(node, key.rpartition(b"/")[0])
    return "holding" if key in queue.holders else "waiting" if key in queue.waiters else "gone"


class TurnStream:
    """Connects a waiting process to a node. A node that fails goes silent."""

    has_old_token = False

    def __init__(self, process, node, path, deliver):
        query = parse_qs(path.partition("?")[2])
        self.endpoint = node.id
        self._process, self._node, self._deliver = process, node, deliver
        self._key = query["key"][0].encode()
        self._heartbeat_ms = 1000 * parse_duration(query["heartbeat"][0].encode(), "heartbeat")
        self._readable, self._unread, self._is_open = Signal(process), b"", True
        self._next_line_ms = self._revision = 0
        self._state = "waiting"
        node.after(0, self._poll)

    def _poll(self):
        node = self._node
        try:
            node.watches.check()
        except NodeError:
            self._deliver(self._receive, b'{"error":"no_leader"}\n')
            return
        if self._revision != node.replica.machine.revision:
            self._revision, self._state = node.replica.machine.revision, state_of(node, self._key)
        if self._state != "waiting" or node.clock_ms() >= self._next_line_ms:
            self._next_line_ms = node.clock_ms() + self._heartbeat_ms
            self._deliver(self._receive, b'{"state":"%b"}\n' % self._state.encode())
        if self._is_open and self._state == "waiting":
            node.after(POLL_MS, self._poll)

    def _receive(self, line):
        self._unread += line
        self._readable.send(True)

    async def read_chunk(self, seconds):
        self._readable = Signal(self._process)
        if not self._unread and not await self._readable.wait(seconds):
            raise Unreachable(f"{self.endpoint} stopped sending data")
        chunk, self._unread = self._unread, b""
        return chunk

    def abort(self):
        self._is_open = False

    close = abort
