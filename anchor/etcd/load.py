"""Counts etcd calls for ``GET /top``, whether they arrive over gRPC or as JSON."""

from __future__ import annotations

from typing import TYPE_CHECKING

from google.protobuf.message import DecodeError

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from anchor.etcd.methods import METHODS
from anchor.node.recorders.load_meter import Access, current_client, once_per_key, range_access

if TYPE_CHECKING:
    from collections.abc import Iterator

    from google.protobuf.message import Message

    from anchor.node.recorders.load_meter import LoadMeter

_KEY_CALLS = {"range", "put", "delete_range", "txn"}
_PARSERS = {method.name: method.parse for method in METHODS.values() if method.name in _KEY_CALLS}
# These count for their client only. Monitoring and administration do not count.
_OTHER_READS = {"watch", "lease_time_to_live", "lease_leases", "leader", "observe"}
_OTHER_WRITES = {
    "lease_grant", "lease_revoke", "lease_keep_alive", "lock", "unlock", "campaign", "proclaim",
    "resign",
}  # fmt: skip
_COUNTED = _KEY_CALLS | _OTHER_READS | _OTHER_WRITES


class EtcdLoad:
    """Records the calls of one API. Call ``record`` with the weight that ``meter`` returns."""

    def __init__(self, meter: LoadMeter, api: str) -> None:
        self.meter = meter
        self._api = api

    def record(
        self,
        weight: float,
        host: str | None,
        name: str,
        request: Message | bytes | None,
        response_bytes: int,
    ) -> None:
        """Record a call by its method's name and its request, which may be encoded or invalid."""
        if name not in _COUNTED:
            return
        client = current_client(self._api, host)
        if isinstance(request, bytes):
            request = _parse(name, request)
        if isinstance(request, pb.TxnRequest):
            accesses = once_per_key(_transaction_accesses(request), response_bytes)
            self.meter.record_many(weight, client, accesses, lambda access: access)
        elif isinstance(request, pb.RangeRequest | pb.PutRequest | pb.DeleteRangeRequest):
            self.meter.record(weight, client, _access(request, response_bytes))
        else:
            self.meter.record(weight, client, Access(None, False, name in _OTHER_WRITES, 0))


def _parse(name: str, message: bytes) -> Message | None:
    try:
        return _PARSERS[name](message) if name in _PARSERS else None
    except (DecodeError, EtcdError):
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
