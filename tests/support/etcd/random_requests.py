"""Generates random KV and lease requests, both valid and invalid.

There are few keys, so that requests interact. Requests are avoided if etcd's response depends on
Go's order of equal elements, or on applying the limit before sorting (see ``_sort``).
"""

from __future__ import annotations

import random
from collections.abc import Callable

from google.protobuf.message import Message

from anchor.etcd import etcd_pb2 as pb

type Request = (
    pb.RangeRequest
    | pb.PutRequest
    | pb.DeleteRangeRequest
    | pb.TxnRequest
    | pb.CompactionRequest
    | pb.LeaseGrantRequest
    | pb.LeaseRevokeRequest
    | pb.LeaseTimeToLiveRequest
    | pb.LeaseLeasesRequest
)

# At most twelve, because Go's sort is stable up to that length.
KEYS = [b"\0", b"a", b"a\0", b"a/1", b"a/2", b"a0", b"b", b"b\xff", b"c", b"\xff", b"\xff\xff"]
ENDS = [*KEYS, b"a0", b"b", b"d", b"\0", b"\0"]
VALUES = [b"", b"1", b"2", b"10", b"\xff\0"]
LEASES = [1, 2, 3, 2**63 - 1, -5]
TTL_SECONDS = 100_000  # no lease expires during a test

_ORDERS = [pb.RangeRequest.NONE, pb.RangeRequest.ASCEND, pb.RangeRequest.DESCEND]
_TARGETS = [
    pb.RangeRequest.KEY,
    pb.RangeRequest.VERSION,
    pb.RangeRequest.CREATE,
    pb.RangeRequest.MOD,
    pb.RangeRequest.VALUE,
]
_COMPARED = [
    pb.Compare.VERSION,
    pb.Compare.CREATE,
    pb.Compare.MOD,
    pb.Compare.VALUE,
    pb.Compare.LEASE,
]
_RESULTS = [pb.Compare.EQUAL, pb.Compare.GREATER, pb.Compare.LESS, pb.Compare.NOT_EQUAL]


class RequestGenerator:
    """Generates requests. Pass each response to ``observe``."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._revision = 1
        self._compacted = 1

    def draw(self) -> Request:
        """Return the next request."""
        kinds: list[Callable[[], Request]] = [
            self._range,
            self._put,
            self._delete,
            self._txn,
            self._read_only_txn,
            self._compact,
            self._grant,
            self._revoke,
            self._time_to_live,
            pb.LeaseLeasesRequest,
        ]
        return self._rng.choices(kinds, [30, 30, 8, 30, 12, 1, 6, 2, 3, 1])[0]()

    def observe(self, request: Request, response: object) -> None:
        """Track the current and the compacted revision."""
        if isinstance(response, Message):
            self._revision = response.header.revision  # type: ignore[attr-defined]  # every response has a header
            if isinstance(request, pb.CompactionRequest):
                self._compacted = request.revision

    def _maybe(self, probability: float) -> bool:
        return self._rng.random() < probability

    def _key(self) -> bytes:
        return b"" if self._maybe(0.005) else self._rng.choice(KEYS)

    def _end(self) -> bytes:
        return self._rng.choice(ENDS) if self._maybe(0.6) else b""

    def _some_revision(self) -> int:
        """Return a recent revision, or one just outside the available range."""
        recent = self._rng.randint(self._revision - 30, self._revision + 1)
        return max(recent, self._compacted - 1, 0)

    def _range(self) -> pb.RangeRequest:
        rng = self._rng
        request = pb.RangeRequest(key=self._key(), range_end=self._end())
        request.serializable = self._maybe(0.2)
        request.keys_only, request.count_only = self._maybe(0.1), self._maybe(0.1)
        if self._maybe(0.3):
            request.revision = self._some_revision()
        if self._maybe(0.3):
            request.limit = rng.randint(-1, 5)
        for name in ("min_mod", "max_mod", "min_create", "max_create"):
            if self._maybe(0.07):
                setattr(request, f"{name}_revision", self._some_revision())
        self._sort(request)
        return request

    def _sort(self, request: pb.RangeRequest) -> None:
        """Sometimes add a sort order. With a limit and no order, etcd limits before it sorts."""
        if self._maybe(0.4):
            request.sort_order = self._rng.choice(_ORDERS)
            if request.sort_order or not request.limit:
                request.sort_target = self._rng.choice(_TARGETS)

    def _put(self) -> pb.PutRequest:
        request = pb.PutRequest(key=self._key(), prev_kv=self._maybe(0.3))
        request.ignore_value, request.ignore_lease = self._maybe(0.1), self._maybe(0.1)
        if not request.ignore_value or self._maybe(0.05):
            request.value = self._rng.choice(VALUES)
        if not request.ignore_value and self._maybe(0.15):  # at most one error per request
            request.lease = self._lease()
        return request

    def _delete(self) -> pb.DeleteRangeRequest:
        return pb.DeleteRangeRequest(
            key=self._key(), range_end=self._end(), prev_kv=self._maybe(0.5)
        )

    def _txn(self, depth: int = 0) -> pb.TxnRequest:
        request = pb.TxnRequest()
        for _ in range(self._rng.choice([0, 0, 1, 1, 2])):
            request.compare.append(self._compare())
        for operations in (request.success, request.failure):
            for _ in range(self._rng.choice([0, 1, 1, 2, 3, 4])):
                self._add_operation(operations.add(), depth)
        return request

    def _read_only_txn(self, depth: int = 0) -> pb.TxnRequest:
        rng = self._rng
        request = pb.TxnRequest(compare=[self._compare() for _ in range(rng.choice([0, 1, 1, 2]))])
        is_serializable = self._maybe(0.3)
        for operations in (request.success, request.failure):
            for _ in range(rng.choice([0, 1, 1, 2, 3])):
                if depth < 2 and self._maybe(0.15):
                    operations.add().request_txn.CopyFrom(self._read_only_txn(depth + 1))
                else:
                    operations.add().request_range.CopyFrom(self._range())
                    operations[-1].request_range.serializable |= is_serializable
        return request

    def _add_operation(self, operation: pb.RequestOp, depth: int) -> None:
        kind = self._rng.random()
        if kind < 0.35:
            operation.request_put.CopyFrom(self._put())
        elif kind < 0.7:
            operation.request_range.CopyFrom(self._range())
        elif kind < 0.85:
            operation.request_delete_range.CopyFrom(self._delete())
        elif kind < 0.99 and depth < 3:
            operation.request_txn.CopyFrom(self._txn(depth + 1))

    def _compare(self) -> pb.Compare:
        rng = self._rng
        compare = pb.Compare(key=self._key(), range_end=self._end() if self._maybe(0.2) else b"")
        compare.result = rng.choice(_RESULTS)
        target = compare.target = rng.choice(_COMPARED)
        if target == pb.Compare.VALUE:
            compare.value = rng.choice(VALUES)
        elif target == pb.Compare.VERSION:
            compare.version = rng.randint(0, 3)
        elif target == pb.Compare.CREATE:
            compare.create_revision = rng.choice([0, self._some_revision()])
        elif target == pb.Compare.LEASE:
            compare.lease = rng.choice([0, self._lease()])
        else:
            compare.mod_revision = rng.choice([0, self._some_revision()])
        return compare

    def _lease(self) -> int:
        return self._rng.choice(LEASES)

    def _grant(self) -> pb.LeaseGrantRequest:
        ttl_seconds = 9_000_000_001 if self._maybe(0.02) else TTL_SECONDS
        return pb.LeaseGrantRequest(ID=self._lease(), TTL=ttl_seconds)

    def _revoke(self) -> pb.LeaseRevokeRequest:
        return pb.LeaseRevokeRequest(ID=self._lease())

    def _time_to_live(self) -> pb.LeaseTimeToLiveRequest:
        return pb.LeaseTimeToLiveRequest(ID=self._lease(), keys=self._maybe(0.8))

    def _compact(self) -> pb.CompactionRequest:
        """Compact at 2 or later: anchor accepts a repeated compaction at 1, unlike etcd."""
        return pb.CompactionRequest(
            revision=max(2, self._some_revision()), physical=self._maybe(0.5)
        )
