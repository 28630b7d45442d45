"""Accounts for etcd's calls: their keys for ``GET /top``, and their time for ``GET /slow``.

The JSON gateway only counts its calls here. They are timed as HTTP requests.
"""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING

from google.protobuf.message import DecodeError

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.methods import METHODS, TIMED_METHODS
from anchor.event_loop.request_trace import Trace
from anchor.fsm.encoding.fast_path import read_plain_put
from anchor.node.recorders.load_meter import (
    GRPC,
    Access,
    current_client,
    once_per_key,
    range_access,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from google.protobuf.message import Message

    from anchor.etcd.grpc.call import Call
    from anchor.node.recorders.load_meter import Client, LoadMeter
    from anchor.node.recorders.slow_requests import SlowRecorder

_KEY_CALLS = {"range", "put", "delete_range", "txn"}
_PARSERS = {method.name: method.parse for method in METHODS.values() if method.name in _KEY_CALLS}
# These count for their client only. Monitoring and administration do not count.
_OTHER_READS = {"range_stream", "watch", "lease_time_to_live", "lease_leases", "leader", "observe"}
_OTHER_WRITES = {
    "lease_grant", "lease_revoke", "lease_keep_alive", "lock", "unlock", "campaign", "proclaim",
    "resign",
}  # fmt: skip
_COUNTED = _KEY_CALLS | _OTHER_READS | _OTHER_WRITES


class CallAccounting:
    """The gRPC calls of a node. The caller of a call must be current."""

    def __init__(self, meter: LoadMeter, slow: SlowRecorder) -> None:
        self._meter = meter
        self._slow = slow

    def finish(
        self, host: str, call: Call, trace: Trace | None = None, response_bytes: int = 0
    ) -> None:
        """Account for a call that has ended. Without a trace, call this in its callback."""
        message, call.uncounted = call.uncounted, None  # ``count``, inlined for every call
        if message is not None and (weight := self._meter.sample(len(message) + response_bytes)):
            self._record(weight, host, call, message, response_bytes)
        if monotonic() - call.started_at >= self._slow.threshold_seconds:
            self.time(host, call, trace, call.status, message or b"")

    def count(self, host: str, call: Call, response_bytes: int = 0) -> None:
        """Count a call, unless that has been done. It then no longer holds its request."""
        message, call.uncounted = call.uncounted, None
        if message is not None and (weight := self._meter.sample(len(message) + response_bytes)):
            self._record(weight, host, call, message, response_bytes)

    def _record(self, weight: float, host: str, call: Call, message: bytes, size: int) -> None:
        client, name = current_client(GRPC, host), call.handler.name
        if name == "put" and (plain := read_plain_put(message)):  # Parsing copies the value twice.
            self._meter.record(weight, client, range_access(plain[0], b"", plain[1], is_write=True))
        else:
            record_call(self._meter, weight, client, name, _parse(name, message), size)

    def time(
        self, host: str, call: Call, trace: Trace | None, code: int, message: bytes = b""
    ) -> None:
        """Record a call, or one request of a stream, if it was slow."""
        slow, name = self._slow, TIMED_METHODS.get(call.handler.name)
        seconds = monotonic() - (trace or call).started_at
        if seconds >= slow.threshold_seconds and name and slow.admits(seconds):
            trace = trace or Trace.of_callback(call.started_at, call.upload_seconds)
            is_unnamed_range = call.handler.name == "range" and message and not trace.key
            request = _parse("range", message) if is_unnamed_range else None
            if isinstance(request, pb.RangeRequest):  # Its request to the store had no key.
                trace.key, trace.range_end = request.key, request.range_end
            slow.record(trace, GRPC, name, Code(code).name, failed=code != 0, client=host)


def record_call(  # noqa: PLR0913, PLR0917 - the meter, and the fields of a sample
    meter: LoadMeter,
    weight: float,
    client: Client,
    name: str,
    request: Message | None,
    response_bytes: int,
) -> None:
    """Record a sampled call by its method's name and its request, which is None if invalid."""
    if name not in _COUNTED:
        return
    if isinstance(request, pb.TxnRequest):
        accesses = once_per_key(_transaction_accesses(request), response_bytes)
        meter.record_many(weight, client, accesses, lambda access: access)
    elif isinstance(request, pb.RangeRequest | pb.PutRequest | pb.DeleteRangeRequest):
        meter.record(weight, client, _access(request, response_bytes))
    else:
        meter.record(weight, client, Access(None, False, name in _OTHER_WRITES, 0))


def _parse(name: str, message: bytes) -> Message | None:
    try:
        return _PARSERS[name](message) if name in _PARSERS else None
    except DecodeError, EtcdError:
        return None


def _access(
    request: pb.RangeRequest | pb.PutRequest | pb.DeleteRangeRequest, response_bytes: int = 0
) -> Access:
    if isinstance(request, pb.PutRequest):
        return range_access(request.key, b"", len(request.value), is_write=True)
    if isinstance(request, pb.RangeRequest):
        return range_access(request.key, request.range_end, response_bytes, is_write=False)
    return range_access(request.key, request.range_end, is_write=True)


def _transaction_accesses(request: pb.TxnRequest) -> Iterator[Access]:
    for comparison in request.compare:
        yield range_access(comparison.key, comparison.range_end, is_write=False)
    for step in (*request.success, *request.failure):
        kind = step.WhichOneof("request")
        if kind == "request_txn":
            yield from _transaction_accesses(step.request_txn)
        elif kind is not None:
            yield _access(getattr(step, kind))
