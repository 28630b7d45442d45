"""Builds the response to a transaction, operation by operation.

The state machine returns only the branches taken and the number of keys that each operation
changed. Read results and previous values come from the MVCC history. An operation sees the
changes of earlier operations but not those of later ones, which are therefore reverted in its
result.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.error_mapping import error_after_write
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.etcd.responses.large import PartialMessage, finish_response, with_records
from anchor.etcd.responses.previous_values import PreviousValues
from anchor.etcd.services.range import build_range_response
from anchor.etcd.services.range_source import RangeSource, RevertedSource
from anchor.fsm import (
    decode_counts,
)
from anchor.node.reads.context import ReadContext
from anchor.replica.errors import Compacted, NodeError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from google.protobuf.message import Message

    from anchor.etcd.context import ServiceContext
    from anchor.etcd.responses.key_values import Record
    from anchor.etcd.responses.large import LargeResponse, Records
    from anchor.fsm import Result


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
