"""Builds the response to a transaction, operation by operation.

The state machine returns only the branches taken and the number of keys that each operation
changed. Read results and previous values come from the MVCC history. An operation sees the changes
of earlier operations but not those of later ones, which are therefore reverted in its result.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, failed
from anchor.etcd.responses.large import PartialMessage, response_of, with_records
from anchor.etcd.responses.prev_kv import Replaced
from anchor.etcd.services.range import answer_range
from anchor.fsm import decode_counts, overlaid, span_of
from anchor.fsm.machine import MOST_AT_ONCE
from anchor.node.reads.context import ReadContext
from anchor.node.reads.snapshot import is_single_key
from anchor.replica.errors import Compacted, NodeError

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from google.protobuf.message import Message

    from anchor.etcd.context import Member
    from anchor.etcd.responses.key_values import Record
    from anchor.etcd.responses.large import LargeResponse, Records
    from anchor.fsm import Result, Span


class Results:
    """Builds one response by walking through the executed operations in order."""

    def __init__(self, member: Member, request: pb.TxnRequest, result: Result) -> None:
        self._member = member
        self._request = request
        self._succeeded = result.existed
        self._revision = result.revision
        counts = decode_counts(result.counts)
        self._counts = iter(counts)
        self._changes = _count_changes(request, iter(counts), succeeded=result.existed)
        self._done = 0  # the changes made by the operations visited so far
        self._context = ReadContext(after_write=self._changes > 0)
        self._replaced = Replaced(member.store, self._context)

    def answer(self) -> pb.TxnResponse | LargeResponse:
        """Build the response. Raises a NodeError, or an EtcdError if the revision is compacted.

        A NodeError means that nothing was written, and clients retry some of them. So none is
        raised after a write, even if a permission has been revoked since.
        """
        header = self._member.header(self._revision)
        try:
            with self._context as context:
                answer = self._answer(self._request, header, succeeded=self._succeeded)
                return response_of(answer, context)
        except NodeError as error:
            if not self._changes and not isinstance(error, Compacted):
                raise
            raise failed(Code.UNAVAILABLE, "request timed out") from None

    def _answer(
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
        answer = pb.TxnResponse(header=header, succeeded=succeeded)
        if is_partial:
            return PartialMessage(answer, "responses", responses)
        answer.responses.extend(responses)  # type: ignore[arg-type]
        return answer

    def _operation(self, request: pb.RequestOp, count: int) -> tuple[str, Message | PartialMessage]:
        """Return the response to an operation, and its field in a ``ResponseOp``."""
        kind = request.WhichOneof("request")
        if kind == "request_put":
            return "response_put", self._put(request.request_put)
        if kind == "request_range":
            return "response_range", self._range(request.request_range)
        if kind == "request_delete_range":
            return "response_delete_range", self._delete(request.request_delete_range, count)
        inner = self._answer(request.request_txn, pb.ResponseHeader(), succeeded=count > 0)
        return "response_txn", inner

    def _put(self, request: pb.PutRequest) -> pb.PutResponse | PartialMessage:
        replaced = self._take(1) if request.prev_kv else []
        self._done += 1
        return with_records(pb.PutResponse(header=self._header()), "prev_kv", replaced)

    def _delete(
        self, request: pb.DeleteRangeRequest, count: int
    ) -> pb.DeleteRangeResponse | PartialMessage:
        replaced = self._take(count) if request.prev_kv and count else []
        self._done += count
        answer = pb.DeleteRangeResponse(header=self._header(), deleted=count)
        return with_records(answer, "prev_kvs", replaced)

    def _range(self, request: pb.RangeRequest) -> pb.RangeResponse | PartialMessage:
        revision, done = max(0, request.revision) or self._revision, self._done
        undoes = revision != request.revision and done < self._changes

        def source(span: Span) -> Iterable[Record]:
            records = self._member.store.between(span, revision, self._context)
            return _without(self._undone_after(done), records, span) if undoes else records

        records = source(span_of(request.key, request.range_end))
        return answer_range(request, self._header(), records, source, self._context)

    def _header(self) -> pb.ResponseHeader:
        """Return the header of an operation. Before the first change it has the prior revision."""
        is_before_all = self._changes > 0 and not self._done
        return pb.ResponseHeader(revision=self._revision - is_before_all)

    def _take(self, count: int) -> list[Record] | Records:
        """Return the previous records of the next ``count`` changes, where they exist."""
        return self._replaced.collect([(self._revision, self._done, self._done + count)])

    def _undone_after(self, done: int) -> dict[bytes, bytes | None]:
        """Return the records that the changes after the first ``done`` replaced, by key."""
        cache = self._context.cache
        if cache.get(self, (None,))[0] != done:
            cache[self] = done, dict(reversed(self._replaced.at(self._revision)[done:]))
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


def _without(
    undone: dict[bytes, bytes | None], records: Iterable[Record], span: Span
) -> Iterable[Record]:
    """Return the records of a range as they were before the changes that ``undone`` reverts."""
    start, end = span
    if is_single_key(span):
        within = {start: undone[start]} if start in undone else {}
    else:
        within = {
            key: before
            for key, before in undone.items()
            if key >= start and (end is None or key < end)
        }
    if not within:
        return records
    reverted = overlaid(lambda _prefix, _start: iter(records), within, b"", b"")
    is_short = isinstance(records, list) and len(within) <= MOST_AT_ONCE
    return list(reverted) if is_short else reverted
