"""Clients that use the etcd API. Their operations join the common history.

They identify versions by revision, while native clients use ``mod_index``; the reference model maps
between the two. Every range response must equal the model's state at its revision.
"""

from __future__ import annotations

import random
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from google.protobuf.message import Message

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.fsm import KeyValue
from anchor.replica.errors import CommitUnknown, Overloaded
from anchor.replica.writes import Pending
from tests.simulation.plan import Plan
from tests.simulation.workloads.kv_client import Client
from tests.simulation.workloads.requests import (
    Caller,
    Deduplication,
    KeyRequest,
    Part,
    PendingRequest,
    TransactionRequest,
)
from tests.simulation.world.cluster import Cluster
from tests.simulation.world.etcd_store import call_service
from tests.simulation.world.node import Node
from tests.support.fsm.model import Model
from tests.support.linearizability import Kind, Operation, Outcome
from tests.support.raft.invariants import require

FIRST_KEY, END = b"k", b"l"  # the range that contains all client keys
RANGE_RATIO = 0.3  # fraction of reads that cover all keys
SERIALIZABLE_RATIO = 0.3  # fraction of reads that are serializable


class RevisionMap:
    """Maps between revisions and ``mod_index`` values."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self._revisions: dict[tuple[str, int], int] = {}

    def index_of(self, key: str, revision: int) -> int:
        """Return the ``mod_index`` of a key that was put at this revision."""
        changes = self.model.changes
        for at, changed, after, _ in changes[bisect_left(changes, (revision,)) :]:
            if at != revision:
                break
            if changed == key.encode() and after is not None:
                self._revisions[key, after.mod_index] = revision
                return after.mod_index
        # For keys written before revisions were enabled, the two numbers are equal.
        require(revision < min(self.model.states), "never put", key, revision)
        self._revisions[key, revision] = revision
        return revision

    def revision_of(self, key: str, index: int) -> int:
        """Return the revision for a key's index, or 0 if absent. Revisions can share an index."""
        return self._revisions[key, index] if index else 0


@dataclass
class EtcdRequest(PendingRequest):
    """An etcd request in flight. Without ``parts``, it reads all ``keys``.

    A transaction whose comparisons fail also reads all keys.
    """

    began_ms: float
    message: Message
    parts: tuple[Part, ...]
    keys: list[str]
    revisions: RevisionMap = field(repr=False)
    maybe_applied: bool = False

    @property
    def name(self) -> str:
        return f"etcd: {_METHODS[type(self.message)]}"

    @property
    def is_read(self) -> bool:
        return isinstance(self.message, pb.RangeRequest)

    def send(self, node: Node, waiter: Pending, _: Caller) -> None:
        name = _METHODS[type(self.message)]
        call_service(node, lambda service: getattr(service, name)(self.message), waiter.resolve)

    def build_response(self, _node: Node, _committed_index: int, outcome: object) -> object:
        """Convert a response to operations, or an error to its native form. Codes are trusted."""
        if isinstance(outcome, EtcdError):
            if outcome.code is Code.UNAVAILABLE:
                return CommitUnknown(outcome.text)
            require(
                outcome.code is Code.RESOURCE_EXHAUSTED, "unexpected rejection", self, outcome.text
            )
            return Overloaded(outcome.text)
        return self._operations_from(outcome) if isinstance(outcome, Message) else outcome

    def operations(self) -> list[Operation]:
        """Return the writes. The reads are only recorded with the response."""
        return [
            self._operation(part.kind, part.key, part.value, part.expected)
            for part in self.parts
            if part.kind is not Kind.GET
        ]

    def _operation(
        self, kind: Kind, key: str, value: str | None, expected: int | None = None
    ) -> Operation:
        is_single = len(self.parts) == 1 and not isinstance(self.message, pb.TxnRequest)
        together = None if is_single else f"at {self.began_ms}"
        return Operation(
            "", kind, key, self.began_ms, value=value, expected=expected, transaction=together
        )

    def _operations_from(self, response: Any) -> list[Operation]:
        revision = response.header.revision
        if isinstance(self.message, pb.RangeRequest):
            operations = [] if self.message.serializable else self._reads(response.kvs, self.parts)
            self._check_range(self.message, response, revision)
        elif isinstance(response, pb.TxnResponse):
            operations = self._txn_operations(response, revision)
        else:
            operations = [self._completed(each, revision) for each in self.operations()]
        return [each._replace(revision=revision) for each in operations]

    def _txn_operations(self, txn_response: pb.TxnResponse, revision: int) -> list[Operation]:
        assert isinstance(self.message, pb.TxnRequest)
        branch = self.message.success if txn_response.succeeded else self.message.failure
        operations = []
        for request, response in zip(branch, txn_response.responses, strict=True):
            if response.HasField("response_range"):
                range_response = response.response_range
                self._check_range(request.request_range, range_response, revision)
                key = request.request_range.key.decode()
                parts = [part for part in self.parts if part.key == key]
                operations += self._reads(
                    range_response.kvs, parts if txn_response.succeeded else ()
                )
        if not txn_response.succeeded:
            return [
                each._replace(outcome=Outcome.REJECTED) for each in self.operations()
            ] + operations
        return [self._completed(each, revision) for each in self.operations()] + operations

    def _completed(self, write: Operation, revision: int) -> Operation:
        etag = self.revisions.index_of(write.key, revision) if write.kind is Kind.PUT else None
        return write._replace(outcome=Outcome.DONE, etag=etag)

    def _reads(self, kvs: Iterable[pb.KeyValue], parts: Sequence[Part]) -> list[Operation]:
        """Return the read operations of these parts, or of all keys if there are no parts."""
        by_key = {each.key.decode(): each for each in kvs}
        reads = []
        for key in [part.key for part in parts] or self.keys:
            stored = by_key.get(key)
            read = self._operation(Kind.GET, key, stored.value.decode() if stored else None)
            etag = self.revisions.index_of(key, stored.mod_revision) if stored else None
            reads.append(read._replace(outcome=Outcome.DONE, etag=etag))
        return reads

    def _check_range(
        self, request: pb.RangeRequest, response: pb.RangeResponse, revision: int
    ) -> None:
        """Check that a range response equals the model's state at that revision."""
        state, end = self.revisions.model.states[revision], request.range_end or request.key + b"\0"
        expected = [
            (key, *common_fields(state[key])) for key in sorted(state) if request.key <= key < end
        ]
        actual = [(each.key, *common_fields(each)) for each in response.kvs]
        require(actual == expected, "wrong range result", revision, actual, expected)
        require(
            response.count == len(expected),
            "wrong range count",
            revision,
            response.count,
            expected,
        )


def common_fields(stored: KeyValue | pb.KeyValue) -> tuple[bytes, int, int, int]:
    """Return the fields that the native and the etcd key-value have in common."""
    return stored.value, stored.version, stored.create_revision, stored.mod_revision


_METHODS: dict[type[Message], str] = {
    pb.RangeRequest: "range",
    pb.PutRequest: "put",
    pb.DeleteRangeRequest: "delete_range",
    pb.TxnRequest: "txn",
}


class EtcdClient(Client):
    """An etcd client. The API has no deduplication, so it never retries a write."""

    def __init__(self, name: str, cluster: Cluster, rng: random.Random, plan: Plan) -> None:
        super().__init__(name, cluster, rng, plan, Deduplication.NONE)
        self._revisions = RevisionMap(cluster.reference.model)

    def _draw(self) -> EtcdRequest:
        drawn = self._draw_native_request()
        keys, rng = self._plan.key_names, self._rng
        parts = drawn.parts if isinstance(drawn, TransactionRequest) else (part_of(drawn),)
        if drawn.is_read and rng.random() < RANGE_RATIO:
            parts = ()
        message = self._message_of(parts)
        if isinstance(message, pb.RangeRequest):
            message.serializable = rng.random() < SERIALIZABLE_RATIO
        return EtcdRequest(drawn.began_ms, message, parts, keys, self._revisions)

    def _message_of(self, parts: Sequence[Part]) -> Message:
        if not parts:
            return pb.RangeRequest(key=FIRST_KEY, range_end=END)
        if len(parts) == len(self._plan.key_names) and all(map(is_deletion, parts)):
            return pb.DeleteRangeRequest(key=FIRST_KEY, range_end=END)
        operations = [operation_of(part) for part in parts]
        if len(parts) == 1 and parts[0].expected is None:
            only: Message = getattr(operations[0], operations[0].WhichOneof("request"))
            return only
        compare = [
            pb.Compare(
                key=part.key.encode(),
                target=pb.Compare.MOD,
                mod_revision=self._revisions.revision_of(part.key, part.expected),
            )
            for part in parts
            if part.expected is not None
        ]
        read_all = pb.RequestOp(request_range=pb.RangeRequest(key=FIRST_KEY, range_end=END))
        return pb.TxnRequest(compare=compare, success=operations, failure=[read_all])

    def _handle_outcome(self, request: PendingRequest, outcome: object) -> None:
        if isinstance(outcome, list):
            self._record(request, outcome)
        else:
            super()._handle_outcome(request, outcome)


def part_of(request: KeyRequest) -> Part:
    """Convert a single-key request to a transaction part."""
    return Part(request.kind, request.key, request.value, request.expected)


def is_deletion(part: Part) -> bool:
    """Return whether the part is an unconditional delete."""
    return part.kind is Kind.DELETE and part.expected is None


def operation_of(part: Part) -> pb.RequestOp:
    """Convert a part to an etcd transaction operation."""
    key = part.key.encode()
    if part.kind is Kind.GET:
        return pb.RequestOp(request_range=pb.RangeRequest(key=key))
    if part.value is None:
        return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key))
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=part.value.encode()))
