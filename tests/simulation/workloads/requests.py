"""The requests of key-value clients, and their conversion to history operations."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import ClassVar, NamedTuple, cast

from anchor.api.http.responses import Problem
from anchor.api.kv.transactions import operation_results
from anchor.fsm import (
    Comparison,
    Condition,
    DeleteRange,
    IdempotencyKey,
    Put,
    Range,
    Relation,
    Result,
    SessionSequence,
    Status,
    Target,
    Transaction,
    Write,
    encode_command,
    fingerprint_of,
    idempotency_digest,
    prefix_end,
    session_id,
    written_keys,
)
from anchor.fsm.encoding.commands import encode_write
from anchor.node.consistency import Consistency
from anchor.replica.writes import Pending
from tests.simulation.world.etcd_store import machine_store
from tests.simulation.world.node import Node
from tests.support.linearizability import Kind, Operation, Outcome
from tests.support.raft.invariants import require


class Deduplication(Enum):
    """How a client ensures that a retried write is applied only once."""

    NONE = "plain"
    SESSION = "session"
    KEY = "key"


type VersionedValue = tuple[str | None, int]
"""A value and its ``mod_index``; (None, 0) for an absent key."""

ABSENT: VersionedValue = None, 0

_FINAL_STATUSES = (Status.DONE, Status.CONDITION_FAILED)


class Response(NamedTuple):
    """A node's response: the state of some keys at a revision, and the result of a write."""

    revision: int
    values: Mapping[str, VersionedValue]
    result: Result | None = None


class Caller(NamedTuple):
    """A client's identity for deduplication."""

    name: str
    deduplication: Deduplication
    session: tuple[int, int] | None

    def deduplication_for(
        self, number: int, fingerprint: int
    ) -> SessionSequence | IdempotencyKey | None:
        """Return the deduplication data for the write with this sequence number, if any."""
        if self.session is not None:
            return SessionSequence(session_id(*self.session), number, 1, fingerprint)
        if self.deduplication is Deduplication.KEY:
            return IdempotencyKey(idempotency_digest(f"{self.name}/{number}".encode()), fingerprint)
        return None


class PendingRequest:
    """A request in flight, across all its attempts."""

    began_ms: float
    maybe_applied: bool  # an earlier attempt may have been applied

    @property
    def name(self) -> str:
        """The name under which the request is counted."""
        raise NotImplementedError

    @property
    def is_read(self) -> bool:
        """Whether the request has no effect."""
        raise NotImplementedError

    def send(self, node: Node, waiter: Pending, caller: Caller) -> None:
        """Submit the request to a node."""
        raise NotImplementedError

    def build_response(self, node: Node, committed_index: int, outcome: object) -> object:
        """Build the response from the node's state at the instant of the outcome."""
        raise NotImplementedError

    def operations(self) -> list[Operation]:
        """Return the request's operations, without client name or outcome."""
        raise NotImplementedError

    def completed_operations(self, response: Response) -> list[Operation]:
        """Return the request's operations with the outcomes from a response."""
        raise NotImplementedError


@dataclass
class KeyRequest(PendingRequest):
    """One operation on one key."""

    kind: Kind
    key: str
    began_ms: float
    value: str | None = None
    expected: int | None = None
    lease: bool = False
    number: int = 0  # sequence number, for the session or idempotency key
    maybe_applied: bool = field(default=False, kw_only=True)

    @property
    def name(self) -> str:
        return self.kind.value

    @property
    def is_read(self) -> bool:
        return self.kind is Kind.GET

    def send(self, node: Node, waiter: Pending, caller: Caller) -> None:
        if self.kind is Kind.GET:
            node.read(Consistency.LEASE if self.lease else Consistency.LINEARIZABLE, waiter)
            return
        condition = None
        if self.expected is not None:
            condition = Condition((self.expected,)) if self.expected else Condition(absent=True)
        key = self.key.encode()
        write = Write(key, None if self.value is None else self.value.encode(), condition)
        deduplication = caller.deduplication_for(self.number, fingerprint_of(encode_write(write)))
        node.write(encode_write(write._replace(dedup=deduplication)), key, waiter)

    def build_response(self, node: Node, committed_index: int, outcome: object) -> object:
        if outcome is None and self.kind is Kind.GET and node.up:
            stored = node.look_up(self.key, committed_index)
            values = ABSENT if stored is None else (stored.value.decode(), stored.mod_index)
            return Response(node.replica.machine.revision, {self.key: values})
        if isinstance(outcome, Result) and outcome.status in _FINAL_STATUSES:
            etag = outcome.mod_index
            if self.kind is Kind.DELETE and outcome.status is Status.DONE:
                etag = 0
            return Response(outcome.revision, {self.key: (self.value, etag)}, outcome)
        return outcome

    def operations(self) -> list[Operation]:
        return [
            Operation(
                "",
                self.kind,
                self.key,
                self.began_ms,
                value=self.value,
                expected=self.expected,
            )
        ]

    def completed_operations(self, response: Response) -> list[Operation]:
        value, etag = response.values[self.key]
        is_rejected = response.result is not None and response.result.status is not Status.DONE
        return [
            operation._replace(
                outcome=Outcome.REJECTED if is_rejected else Outcome.DONE,
                value=value,
                etag=etag or None,
                revision=response.revision,
            )
            for operation in self.operations()
        ]


class Part(NamedTuple):
    """A transaction's operation on one key."""

    kind: Kind
    key: str
    value: str | None = None
    expected: int | None = None


@dataclass
class TransactionRequest(PendingRequest):
    """A transaction that applies all its parts, or reads all keys if a condition fails."""

    began_ms: float
    number: int
    parts: tuple[Part, ...]
    transaction: Transaction
    maybe_applied: bool = field(default=False, kw_only=True)
    name: ClassVar[str] = "transaction"
    is_read: ClassVar[bool] = False

    def send(self, node: Node, waiter: Pending, caller: Caller) -> None:
        fingerprint = fingerprint_of(encode_command(self.transaction))
        deduplication = caller.deduplication_for(self.number, fingerprint)
        command = encode_command(self.transaction._replace(dedup=deduplication))
        node.transact(command, written_keys(self.transaction), waiter)

    def build_response(self, node: Node, _committed_index: int, outcome: object) -> object:
        """Read the transaction's results at its revision, as the product does."""
        if not isinstance(outcome, Result) or outcome.status is not Status.DONE:
            return outcome
        try:
            store = machine_store(node.replica.machine)
            results = operation_results(store, self.transaction, outcome)
        except Problem:
            # The revision has been compacted since the transaction was applied.
            is_old = outcome.replayed or not node.replica.machine.can_read(outcome.revision)
            require(is_old, "fresh revision is compacted", node.id, outcome)
            results = []
        values = {
            str(each["get"]): (
                cast("str | None", each["value"]),
                cast("int", each.get("mod_index", 0)),
            )
            for each in results
            if "get" in each
        }
        return Response(outcome.revision, values, outcome)

    def operations(self) -> list[Operation]:
        """Return the writes. The reads are only recorded with the response."""
        return [self._operation(*part) for part in self.parts if part.kind is not Kind.GET]

    def completed_operations(self, response: Response) -> list[Operation]:
        result = response.result
        assert result is not None
        outcome = Outcome.DONE if result.existed else Outcome.REJECTED
        etags = {Kind.PUT: result.mod_index if result.existed else None}
        writes = [
            each._replace(outcome=outcome, etag=etags.get(each.kind)) for each in self.operations()
        ]
        reads = [
            self._operation(Kind.GET, key, value)._replace(outcome=Outcome.DONE, etag=etag or None)
            for key, (value, etag) in response.values.items()
        ]
        return [each._replace(revision=response.revision) for each in (*writes, *reads)]

    def _operation(
        self, kind: Kind, key: str, value: str | None = None, expected: int | None = None
    ) -> Operation:
        return Operation(
            "",
            kind,
            key,
            self.began_ms,
            value=value,
            expected=expected,
            transaction=f"at {self.began_ms}",
        )


def build_transaction(
    began_ms: float, number: int, parts: Sequence[Part], keys: Sequence[str], rng: random.Random
) -> TransactionRequest:
    """Build a transaction from ``parts`` that reads all ``keys`` if a condition fails."""
    comparisons = [_comparison(part, rng) for part in parts if part.expected is not None]
    success: list[Put | DeleteRange | Range] = []
    for part in parts:
        key = part.key.encode()
        if part.kind is Kind.GET:
            success.append(Range(key))
        elif part.value is None:
            success.append(DeleteRange(key))
        else:
            success.append(Put(key, part.value.encode()))
    if len(parts) == len(keys) and {part.kind for part in parts} == {Kind.DELETE}:
        success = [DeleteRange(b"k", prefix_end(b"k"))]
    read_all = [Range(key.encode()) for key in keys]
    transaction = Transaction(tuple(comparisons), tuple(success), tuple(read_all))
    return TransactionRequest(began_ms, number, tuple(parts), transaction)


def _comparison(part: Part, rng: random.Random) -> Comparison:
    """Build a part's condition, choosing among the equivalent ways to test for absence."""
    target = Target.MOD_INDEX
    if not part.expected:
        target = rng.choice((Target.VERSION, Target.CREATE_REVISION, Target.MOD_REVISION, target))
    return Comparison(part.key.encode(), target, Relation.EQUAL, part.expected or 0)
