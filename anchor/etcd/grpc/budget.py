"""Memory budgets for which calls wait in order."""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from gevent.event import AsyncResult

from anchor.etcd.grpc.write_throttle import WriteThrottle
from anchor.system.request_trace import Queueing
from anchor.system.yielding import TimeSlice

if TYPE_CHECKING:
    from anchor.etcd.grpc.call import Call

NODE_RESPONSE_BYTES = 32 << 20
NODE_DECOMPRESSED_BYTES = 16 << 20


class Budget:
    """A number of bytes. A reservation that exceeds the limit is granted when nothing is used."""

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.used_bytes = 0
        self._queue: OrderedDict[Call, tuple[int, AsyncResult[bool]]] = OrderedDict()

    @property
    def is_exhausted(self) -> bool:
        """Whether a call is waiting, or more than the limit is in use."""
        return bool(self._queue) or self.used_bytes > self.limit_bytes

    def is_available(self, size: int) -> bool:
        """Return whether ``reserve`` would succeed without waiting."""
        return not self._queue and self._fits(size)

    def reserve(self, call: Call, size: int) -> bool:
        """Wait for ``size`` bytes. Return False, with nothing reserved, if the call ends first."""
        if call.is_closed:
            return False
        if self.is_available(size):
            self.used_bytes += size
            return True
        granted: AsyncResult[bool] = AsyncResult()
        self._queue[call] = size, granted
        with Queueing():
            return bool(granted.get())

    def release(self, size: int) -> None:
        """Return bytes to the budget, and grant them to waiting calls."""
        self.used_bytes -= size
        while self._queue:
            call, (wanted, granted) = next(iter(self._queue.items()))
            if not self._fits(wanted):
                return
            del self._queue[call]
            self.used_bytes += wanted
            granted.set(True)

    def cancel(self, call: Call) -> None:
        """End the wait of this call, if it is waiting."""
        waiting = self._queue.pop(call, None)
        if waiting is not None:
            waiting[1].set(False)
            self.release(0)

    def _fits(self, size: int) -> bool:
        return not self.used_bytes or self.used_bytes + size <= self.limit_bytes


class NodeResources:
    """The memory and the event-loop time that all gRPC connections of a node share."""

    def __init__(self) -> None:
        self.responses = Budget(NODE_RESPONSE_BYTES)
        self.decompressed = Budget(NODE_DECOMPRESSED_BYTES)
        self.unreserved_request_bytes = 0
        self.express_request_bytes = 0
        # The connections that have the wide stream window, by the time of their last large message.
        self.wide_connections: WeakKeyDictionary[Any, float] = WeakKeyDictionary()
        self.write_throttle = WriteThrottle()
        self.sending_time = TimeSlice()
        self.received_bytes = self.sent_bytes = 0  # since the start, for the metrics
