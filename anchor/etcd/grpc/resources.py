"""What the gRPC connections of a node share."""

from __future__ import annotations

from typing import Any
from weakref import WeakKeyDictionary

from anchor.etcd.grpc.write_throttle import WriteThrottle
from anchor.system.budget import Budget
from anchor.system.yielding import TimeSlice

NODE_RESPONSE_BYTES = 32 << 20
NODE_DECOMPRESSED_BYTES = 16 << 20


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
