"""Limits the memory of unary responses. A chunked response counts with one chunk.

A response that cannot be sent at once counts against the budgets of its connection and of the
node until the client has read it. The size of a response is only known after the call has run. If
the budgets are used up by then:

- a read-only call drops its response, waits for a reservation of that size, and runs again;
- any other call overdraws the node's budget, up to twice its size, and fails beyond that.

While the node's budget is exhausted, calls whose clients have stopped reading are ended early.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.election_pb2 import LeaderRequest
from anchor.event_loop.budget import Budget
from anchor.http2.frames import DEFAULT_FRAME_BYTES

if TYPE_CHECKING:
    from google.protobuf.message import Message

    from anchor.etcd.grpc.call import Call
    from anchor.etcd.grpc.resources import NodeResources

CONNECTION_RESPONSE_BYTES = 4 << 20
CHUNK_BYTES = 64 << 10  # the most that a chunked response has unsent
_FAIR_SHARE_BYTES = 128 << 10  # of a connection, which never waits for the node's budget


class ResponseMemory:
    """The reservations of one connection. ``call.response_bytes`` is what a call has reserved."""

    def __init__(self, resources: NodeResources) -> None:
        self._node = resources.responses
        self._connection = Budget(CONNECTION_RESPONSE_BYTES)
        self._held_bytes = 0  # without the calls that still wait for the node's budget

    def try_reserve(self, call: Call, size: int) -> bool:
        """Reserve memory for a response without waiting. Return whether that succeeded."""
        if size <= call.response_bytes + DEFAULT_FRAME_BYTES:
            pass  # it is small, or it has barely grown since the call first ran
        elif self._held_bytes + size > _FAIR_SHARE_BYTES:
            self.release(call)
            if not (self._connection.is_available(size) and self._node.is_available(size)):
                return False
        self._charge(call, size)
        return True

    def try_overdraw(self, call: Call, size: int) -> bool:
        """Reserve memory beyond the limits, for a response that cannot be produced again."""
        if self._node.used + size > 2 * self._node.limit:
            return False
        self._charge(call, size)
        return True

    def reserve(self, call: Call, size: int) -> bool:
        """Wait for memory for a response. Return False if the call ends first."""
        if not call.reserve(self._connection, size):
            return False
        if not call.reserve(self._node, size):
            self._connection.release(size)
            return False
        call.response_bytes = size
        self._held_bytes += size
        return True

    def cancel(self, call: Call) -> None:
        """Stop waiting for memory for a closed call."""
        self._connection.cancel(call)
        self._node.cancel(call)

    def release(self, call: Call) -> None:
        """Return the call's reservation. This is idempotent."""
        self._charge(call, 0)

    def _charge(self, call: Call, size: int) -> None:
        freed, call.response_bytes = call.response_bytes - size, size
        self._held_bytes -= freed
        self._node.release(freed)
        self._connection.release(freed)


def is_read_only(request: Message) -> bool:
    """Return whether a request can be executed again without any effect."""
    if isinstance(request, pb.TxnRequest):
        return all(
            operation.HasField("request_range")
            or (operation.HasField("request_txn") and is_read_only(operation.request_txn))
            for operation in (*request.success, *request.failure)
        )
    return isinstance(
        request, pb.RangeRequest | pb.LeaseTimeToLiveRequest | pb.LeaseLeasesRequest | LeaderRequest
    )
