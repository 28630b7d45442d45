"""Clients of a simulated cluster who ask as etcd's do, and are judged with all others.

They know keys by revisions, the others by ``mod_index``: the chronicle knows which is which. What
they are told of a range has to be what the model was at that revision, whole.
"""

from __future__ import annotations

from bisect import bisect_left
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from google.protobuf.message import Message

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.replica.errors import CommitUnknown, Overloaded
from tests.linearizability import Kind, Operation, Outcome
from tests.raft.invariants import require
from tests.simulation.clients import Client
from tests.simulation.foreign import call_service
from tests.simulation.requests import (
    Deduplication,
    KeyRequest,
    Part,
    PendingRequest,
    TransactionRequest,
)

if TYPE_CHECKING:
    import random
    from collections.abc import Iterable, Sequence

    from anchor.fsm import KeyValue
    from anchor.replica.writes import Pending
    from tests.fsm.model import Model
    from tests.simulation.cluster import Cluster
    from tests.simulation.node import Node
    from tests.simulation.plan import Plan
    from tests.simulation.requests import Caller

FIRST_KEY, END = b"k", b"l"  # all keys that clients write are between
RANGE_RATIO = 0.3  # of reads: of all keys there are
SERIALIZABLE_RATIO = 0.3  # of those: as a node has it


class RevisionMap:
    """Which ``mod_index`` goes with which revision."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self._revisions: dict[tuple[str, int], int] = {}

    def index_of(self, key: str, revision: int) -> int:
        """Give what a key got that was put at this revision."""
        changes = self.model.changes
        for at, changed, after, _ in changes[bisect_left(changes, (revision,)) :]:
            if at != revision:
                break
            if changed == key.encode() and after is not None:
                self._revisions[key, after.mod_index] = revision
                return after.mod_index
        # Of what was there before any change was counted, that is the number, too.
        require(revision < min(self.model.states), "never put", key, revision)
        self._revisions[key, revision] = revision
        return revision

    def revision_of(self, key: str, index: int) -> int:
        """Give the revision again; 0 for a key that was not there. Many may have one index."""
        return self._revisions[key, index] if index else 0


@dataclass
class EtcdRequest(PendingRequest):
    """One call under way, on some of the ``keys``; without ``parts`` it is a look at all of them.

    A transaction whose conditions do not hold looks at all of them, too.
    """

    began_ms: float
    message: Message
    parts: tuple[Part, ...]
    keys: list[str]
    revisions: RevisionMap = field(repr=False)
    maybe_applied: bool = False

    @property
    def name(self) -> str:
        """What it is counted as."""
        return f"etcd: {_METHODS[type(self.message)]}"

    @property
    def is_read(self) -> bool:
        """Whether it does nothing."""
        return isinstance(self.message, pb.RangeRequest)

    def send(self, node: Node, waiter: Pending, _: Caller) -> None:
        """Ask a node."""
        name = _METHODS[type(self.message)]
        call_service(node, lambda service: getattr(service, name)(self.message), waiter.resolve)

    def build_response(self, _node: Node, _committed_index: int, outcome: object) -> object:
        """Write down what it was told; what an error says is taken at its word."""
        if isinstance(outcome, EtcdError):
            if outcome.code is Code.UNAVAILABLE:
                return CommitUnknown(outcome.text)
            require(outcome.code is Code.RESOURCE_EXHAUSTED, "refused", self, outcome.text)
            return Overloaded(outcome.text)
        return self._operations_from(outcome) if isinstance(outcome, Message) else outcome

    def operations(self) -> list[Operation]:
        """Write down what is wanted, by nobody yet; what is only read comes with the answer."""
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
            "", kind, key, self.began_ms, value=value, expected=expected, together=together
        )

    def _operations_from(self, response: Any) -> list[Operation]:  # noqa: ANN401 - any message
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
                each._replace(outcome=Outcome.REFUSED) for each in self.operations()
            ] + operations
        return [self._completed(each, revision) for each in self.operations()] + operations

    def _completed(self, write: Operation, revision: int) -> Operation:
        etag = self.revisions.index_of(write.key, revision) if write.kind is Kind.PUT else None
        return write._replace(outcome=Outcome.DONE, etag=etag)

    def _reads(self, kvs: Iterable[pb.KeyValue], parts: Sequence[Part]) -> list[Operation]:
        """Say what these parts have read, or a look at all keys."""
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
        """A range is what the model was at that revision: all of it, and no more."""
        state, end = self.revisions.model.states[revision], request.range_end or request.key + b"\0"
        expected = [
            (key, *common_fields(state[key])) for key in sorted(state) if request.key <= key < end
        ]
        actual = [(each.key, *common_fields(each)) for each in response.kvs]
        require(actual == expected, "a range is not what it was", revision, actual, expected)
        require(
            response.count == len(expected),
            "a range is counted wrong",
            revision,
            response.count,
            expected,
        )


def common_fields(stored: KeyValue | pb.KeyValue) -> tuple[bytes, int, int, int]:
    """Give what is the same in both."""
    return stored.value, stored.version, stored.create_revision, stored.mod_revision


_METHODS: dict[type[Message], str] = {
    pb.RangeRequest: "range",
    pb.PutRequest: "put",
    pb.DeleteRangeRequest: "delete_range",
    pb.TxnRequest: "txn",
}


class EtcdClient(Client):
    """One client. Nothing numbers its writes, so each is sent once."""

    def __init__(self, name: str, cluster: Cluster, chance: random.Random, plan: Plan) -> None:
        super().__init__(name, cluster, chance, plan, Deduplication.NONE)
        self._revisions = RevisionMap(cluster.reference.model)

    def _draw(self) -> EtcdRequest:
        drawn = self._draw_native_request()
        keys, chance = self._plan.key_names, self._chance
        parts = drawn.parts if isinstance(drawn, TransactionRequest) else (part_of(drawn),)
        if drawn.is_read and chance.random() < RANGE_RATIO:
            parts = ()
        message = self._message_of(parts)
        if isinstance(message, pb.RangeRequest):
            message.serializable = chance.random() < SERIALIZABLE_RATIO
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
    """Say it as a part of a transaction."""
    return Part(request.kind, request.key, request.value, request.expected)


def is_deletion(part: Part) -> bool:
    """Whether it deletes, whatever there is."""
    return part.kind is Kind.DELETE and part.expected is None


def operation_of(part: Part) -> pb.RequestOp:
    """Say it in etcd's words."""
    key = part.key.encode()
    if part.kind is Kind.GET:
        return pb.RequestOp(request_range=pb.RangeRequest(key=key))
    if part.value is None:
        return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key))
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=part.value.encode()))
