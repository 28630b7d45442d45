"""Converts etcd's transactions to commands, and their results to responses."""

from __future__ import annotations

import re
from functools import partial
from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.error_mapping import error_after_write
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.etcd.responses.large import PartialMessage, finish_response, with_records
from anchor.etcd.responses.previous_values import PreviousValues
from anchor.etcd.services.lease import lease_expiry
from anchor.etcd.services.range import build_range_response, check_range
from anchor.etcd.services.range_source import RangeSource, RevertedSource
from anchor.fsm import (
    MAX_OPERATIONS,
    Comparison,
    DeleteRange,
    InvalidTransactionError,
    Put,
    Range,
    Relation,
    Target,
    Transaction,
    check_transaction,
    decode_counts,
    session_id,
)
from anchor.fsm.commands import make_tuple
from anchor.fsm.encoding.updates import encode_update, number_of, split_update
from anchor.node.reads.context import ReadContext
from anchor.replica.errors import Compacted, NodeError
from anchor.settings import MAX_KEY_BYTES

if TYPE_CHECKING:
    from collections.abc import Iterator

    from google.protobuf.message import Message

    from anchor.etcd.context import ServiceContext
    from anchor.etcd.responses.key_values import Record
    from anchor.etcd.responses.large import LargeResponse, Records
    from anchor.fsm import Operation, Result


# Validates etcd transactions and converts them to state machine commands.
#
# The checks run in the same order as in etcd, because clients compare the error messages.

# By etcd's numbers. A target comes with the field of its operand.
_TARGETS = {
    each.value: (each, each.name.lower()) for each in Target if each is not Target.MOD_INDEX
}
_RELATIONS = {each.value: each for each in Relation}
_REQUEST_PUT_TAG = pb.RequestOp.REQUEST_PUT_FIELD_NUMBER << 3 | 2
_REQUEST_RANGE_TAG = pb.RequestOp.REQUEST_RANGE_FIELD_NUMBER << 3 | 2
_is_lease_field = re.compile(rb"\x18[\x80-\xff]{0,8}[\x01-\x7f]").fullmatch  # with a positive ID


def to_update_command(message: bytes) -> tuple[bytes, bytes] | None:
    """Convert an encoded request if it is an update (:mod:`anchor.fsm.encoding.updates`).

    Return the encoded command and its key.
    """
    parts = split_update(message, 0, len(message), _REQUEST_PUT_TAG, _REQUEST_RANGE_TAG)
    if parts is None:
        return None
    key, revision, value_start, value_end, options, reads = parts
    session = b""
    if options:
        if not _is_lease_field(options):
            return None
        session = session_id(number_of(options[1:]))
    value = memoryview(message)[value_start:value_end]
    return encode_update(key, revision, value, session, reads=reads), key


def to_transaction(request: pb.TxnRequest) -> Transaction:
    """Convert a request to a transaction. Raises an EtcdError if it is invalid."""
    transaction = _convert_transaction(request, MAX_OPERATIONS)
    try:
        check_transaction(transaction)
    except InvalidTransactionError as error:
        # Each list is within its limit, so an error without a location is about the total or depth.
        problem = "duplicate key given" if error.path else "too many operations"
        raise server_error(Code.INVALID_ARGUMENT, f"{problem} in txn request") from None
    return transaction


def _convert_transaction(request: pb.TxnRequest, max_operations: int) -> Transaction:
    compare, success, failure = request.compare, request.success, request.failure
    left = max_operations - max(len(compare), len(success), len(failure))
    if left < 0:
        raise server_error(Code.INVALID_ARGUMENT, "too many operations in txn request")
    # A repeated field has no iterator of its own, and a slice is faster than the generic one.
    fields = (
        tuple(map(_convert_comparison, compare[:])),
        _convert_branch(success[:], left),
        _convert_branch(failure[:], left),
        None,
    )
    transaction: Transaction = make_tuple(Transaction, fields)
    return transaction


def _convert_comparison(compare: pb.Compare) -> Comparison:
    key = compare.key
    if not key:
        raise server_error(Code.INVALID_ARGUMENT, "key is not provided")
    try:
        (target, field), relation = _TARGETS[compare.target], _RELATIONS[compare.result]
    except KeyError:
        raise server_error(Code.INVALID_ARGUMENT, "unknown comparison") from None
    fields = key, target, relation, getattr(compare, field), compare.range_end
    comparison: Comparison = make_tuple(Comparison, fields)
    return comparison


def _convert_branch(requests: list[pb.RequestOp], max_operations: int) -> tuple[Operation, ...]:
    operations: list[Operation] = []
    for request in requests:
        kind = request.WhichOneof("request")
        if kind == "request_put":
            operations.append(to_put_operation(request.request_put))
        elif kind == "request_range":
            operations.append(_to_range_operation(request.request_range))
        elif kind == "request_delete_range":
            operations.append(to_delete_operation(request.request_delete_range))
        elif kind == "request_txn":
            operations.append(_convert_transaction(request.request_txn, max_operations))
        else:
            raise server_error(Code.INVALID_ARGUMENT, "key not found")
    return tuple(operations)


def _to_range_operation(request: pb.RangeRequest) -> Range:
    check_range(request)
    operation: Range = make_tuple(Range, (request.key, request.range_end, max(0, request.revision)))
    return operation


def to_put_operation(request: pb.PutRequest) -> Put:
    """Convert a put to an operation. Raises an EtcdError if it is invalid."""
    key, ignore_value, ignore_lease = request.key, request.ignore_value, request.ignore_lease
    if not key:
        raise server_error(Code.INVALID_ARGUMENT, "key is not provided")
    if ignore_value and request.value:
        raise server_error(Code.INVALID_ARGUMENT, "value is provided")
    if ignore_lease and request.lease:
        raise server_error(Code.INVALID_ARGUMENT, "lease is provided")
    if len(key) > MAX_KEY_BYTES:  # the HTTP API could not read, delete or import such a key
        raise server_error(Code.INVALID_ARGUMENT, "request is too large")
    value = None if ignore_value else request.value
    put: Put = make_tuple(Put, (key, value, lease_expiry(request.lease), ignore_lease))
    return put


def iter_puts(request: pb.TxnRequest) -> Iterator[pb.PutRequest]:
    """Yield the puts of both branches, including those of nested transactions."""
    for each in request.success[:] + request.failure[:]:
        if each.HasField("request_put"):
            yield each.request_put
        elif each.HasField("request_txn"):
            yield from iter_puts(each.request_txn)


def is_serializable(request: pb.TxnRequest) -> bool:
    """Return whether a read-only transaction has ranges, and all of them allow stale results.

    One with only comparisons has no way to ask for that, so it is linearizable.
    """
    flags = {each.serializable for each in iter_ranges(request)}
    return flags == {True}


def iter_ranges(request: pb.TxnRequest) -> Iterator[pb.RangeRequest]:
    """Yield the ranges of both branches, including those of nested transactions."""
    for each in request.success[:] + request.failure[:]:
        if each.HasField("request_range"):
            yield each.request_range
        elif each.HasField("request_txn"):
            yield from iter_ranges(each.request_txn)


def to_delete_operation(request: pb.DeleteRangeRequest) -> DeleteRange:
    """Convert a delete to an operation. Raises an EtcdError if it is invalid."""
    if not request.key:
        raise server_error(Code.INVALID_ARGUMENT, "key is not provided")
    return DeleteRange(request.key, request.range_end)


def writes_with_prev_kv(request: pb.TxnRequest) -> Iterator[pb.PutRequest | pb.DeleteRangeRequest]:
    """Yield the writes with ``prev_kv`` in both branches, including nested transactions."""
    for each in request.success[:] + request.failure[:]:
        kind = each.WhichOneof("request")  # Reading an unset field would build an empty message.
        if kind == "request_put" and each.request_put.prev_kv:
            yield each.request_put
        elif kind == "request_delete_range" and each.request_delete_range.prev_kv:
            yield each.request_delete_range
        elif kind == "request_txn":
            yield from writes_with_prev_kv(each.request_txn)


# Builds the response to a transaction, operation by operation.
#
# The state machine returns only the branches taken and the number of keys that each operation
# changed. Read results and previous values come from the MVCC history. An operation sees the
# changes of earlier operations but not those of later ones, which are therefore reverted in its
# result.


class TxnResponseBuilder:
    """Builds one response by walking through the executed operations in order."""

    def __init__(
        self, service_context: ServiceContext, request: pb.TxnRequest, result: Result
    ) -> None:
        self._service_context = service_context
        self._request = request
        self._succeeded = result.existed
        self._revision = result.revision
        counts = decode_counts(result.counts)
        self._counts = iter(counts)
        self._changes = _count_changes(request, iter(counts), succeeded=result.existed)
        self._visited_changes = 0  # the changes made by the operations visited so far
        self._context = ReadContext(after_write=self._changes > 0)
        self._previous = PreviousValues(service_context.store, self._context)

    def build(self) -> pb.TxnResponse | LargeResponse:
        """Build the response. Raises a NodeError, or an EtcdError if the revision is compacted.

        Clients retry some errors. So after a write every failure says that it was applied, even if
        a permission has been revoked since.
        """
        header = self._service_context.header(self._revision)
        try:
            with self._context as context:
                txn_response = self._build_txn(self._request, header, succeeded=self._succeeded)
                return finish_response(txn_response, context)
        except (NodeError, EtcdError) as error:
            if self._changes:
                raise error_after_write() from None
            if not isinstance(error, Compacted):
                raise
            raise server_error(Code.UNAVAILABLE, "request timed out") from None

    def _build_txn(
        self, request: pb.TxnRequest, header: pb.ResponseHeader, *, succeeded: bool
    ) -> pb.TxnResponse | PartialMessage:
        responses: list[Message | PartialMessage] = []
        is_partial = False
        for each in request.success if succeeded else request.failure:
            if responses:
                self._context.checkpoint()
            field, response = self._operation(each, next(self._counts))
            if isinstance(response, PartialMessage):
                responses.append(PartialMessage(pb.ResponseOp(), field, [response]))
                is_partial = True
            else:
                responses.append(pb.ResponseOp(**{field: response}))  # type: ignore[arg-type]
        txn_response = pb.TxnResponse(header=header, succeeded=succeeded)
        if is_partial:
            return PartialMessage(txn_response, "responses", responses)
        txn_response.responses.extend(responses)  # type: ignore[arg-type]
        return txn_response

    def _operation(self, request: pb.RequestOp, count: int) -> tuple[str, Message | PartialMessage]:
        """Return the response to an operation, and its field in a ``ResponseOp``."""
        kind = request.WhichOneof("request")
        if kind == "request_put":
            return "response_put", self._put(request.request_put)
        if kind == "request_range":
            return "response_range", self._range(request.request_range)
        if kind == "request_delete_range":
            return "response_delete_range", self._delete(request.request_delete_range, count)
        inner = self._build_txn(request.request_txn, pb.ResponseHeader(), succeeded=count > 0)
        return "response_txn", inner

    def _put(self, request: pb.PutRequest) -> pb.PutResponse | PartialMessage:
        replaced = self._previous_records(1) if request.prev_kv else []
        self._visited_changes += 1
        return with_records(pb.PutResponse(header=self._header()), "prev_kv", replaced)

    def _delete(
        self, request: pb.DeleteRangeRequest, count: int
    ) -> pb.DeleteRangeResponse | PartialMessage:
        replaced = self._previous_records(count) if request.prev_kv and count else []
        self._visited_changes += count
        txn_response = pb.DeleteRangeResponse(header=self._header(), deleted=count)
        return with_records(txn_response, "prev_kvs", replaced)

    def _range(self, request: pb.RangeRequest) -> pb.RangeResponse | PartialMessage:
        store, revision = self._service_context.store, max(0, request.revision) or self._revision
        if revision != request.revision and self._visited_changes < self._changes:
            undone = partial(self._undone_after, self._visited_changes)
            source: RangeSource = RevertedSource(store, revision, self._context, undone)
        else:
            source = RangeSource(store, revision, self._context)
        return build_range_response(request, self._header(), source)

    def _header(self) -> pb.ResponseHeader:
        """Return the header of an operation. Before the first change it has the prior revision."""
        is_before_all = self._changes > 0 and not self._visited_changes
        return pb.ResponseHeader(revision=self._revision - is_before_all)

    def _previous_records(self, count: int) -> list[Record] | Records:
        """Return the previous records of the next ``count`` changes, where they exist."""
        return self._previous.collect(
            [(self._revision, self._visited_changes, self._visited_changes + count)]
        )

    def _undone_after(self, visited_changes: int) -> dict[bytes, bytes | None]:
        """Return the records that the changes after the first ``done`` replaced, by key."""
        cache = self._context.cache
        if cache.get(self, (None,))[0] != visited_changes:
            cache[self] = (
                visited_changes,
                dict(reversed(self._previous.at(self._revision)[visited_changes:])),
            )
        undone: dict[bytes, bytes | None] = cache[self][1]
        return undone


def _count_changes(request: pb.TxnRequest, counts: Iterator[int], *, succeeded: bool) -> int:
    """Return the number of changed keys, given the count of each operation."""
    changes = 0
    for each in request.success if succeeded else request.failure:
        count, kind = next(counts), each.WhichOneof("request")
        if kind == "request_txn":
            changes += _count_changes(each.request_txn, counts, succeeded=count > 0)
        elif kind == "request_put":
            changes += 1
        else:
            changes += count  # 0 for a range
    return changes
