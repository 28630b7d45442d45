"""etcd's ``KV`` service: Range, Put, DeleteRange, Txn and Compact.

A read of many keys is consistent even if it yields, because it reads at one revision.
"""

from __future__ import annotations

from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING

from anchor.conventions.effects import Effect
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.error_mapping import error_after_write, to_etcd_error
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.etcd.responses.key_values import to_key_value
from anchor.etcd.responses.large import LargeResponse, finish_response, split_range, with_records
from anchor.etcd.responses.previous_values import PreviousValues, replaced_at
from anchor.etcd.services.range import build_range_response, check_range
from anchor.etcd.services.range_source import RangeSource, RevisionAdvancedError
from anchor.etcd.services.txn import (
    is_serializable,
    iter_puts,
    to_delete_operation,
    to_put_operation,
    to_transaction,
    writes_with_prev_kv,
)
from anchor.etcd.services.txn_response import TxnResponseBuilder
from anchor.etcd.services.watch_events import scope_to_authorize
from anchor.event_loop.request_trace import current_requester, note_keys
from anchor.event_loop.yielding import yield_fairly
from anchor.fsm import (
    AbortReason,
    Compact,
    DeleteRange,
    Result,
    Status,
    Transaction,
    decode_counts,
    encode_command,
    encode_delete,
    encode_lifetime,
    encode_put,
    written_keys,
)
from anchor.fsm.transaction import is_read_only
from anchor.node.consistency import Consistency
from anchor.node.read_only_txn import evaluate_read_only
from anchor.node.reads.context import INLINE_BYTES, ReadContext
from anchor.node.requests.request import Read, execute
from anchor.replica.errors import Compacted, FutureRevision, NodeError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from google.protobuf.message import Message

    from anchor.etcd.context import ServiceContext
    from anchor.etcd.responses.chunked import ChunkedMessage
    from anchor.etcd.responses.large import PartialMessage
    from anchor.etcd.responses.previous_values import ChangeSlice
    from anchor.fsm import SessionResult

MAX_REQUEST_BYTES = 3 << 19
"""The size limit of a request: 1.5 MiB, as in etcd."""

# Every member applies a part of a long deletion in one step of its event loop.
_PART_KEYS, _PART_BYTES = 1000, 2 << 20


_IMPOSSIBLE: dict[AbortReason | None, tuple[Code, str]] = {
    AbortReason.NO_VALUE: (Code.INVALID_ARGUMENT, "key not found"),
    AbortReason.TOO_LARGE: (Code.INVALID_ARGUMENT, "request is too large"),
    AbortReason.FUTURE_REVISION: (
        Code.OUT_OF_RANGE,
        "mvcc: required revision is a future revision",
    ),
    AbortReason.COMPACTED: (Code.OUT_OF_RANGE, "mvcc: required revision has been compacted"),
    AbortReason.NO_SESSION: (Code.NOT_FOUND, "requested lease not found"),
    AbortReason.SESSION_FULL: (Code.RESOURCE_EXHAUSTED, "too many requests"),
}


class KvService:
    """Implements the service on a node."""

    def __init__(self, member: ServiceContext, max_value_bytes: int) -> None:
        self._member = member
        self._max_value_bytes = max_value_bytes
        self._store = member.store
        self._timeout = member.timeout_seconds

    def range(self, request: pb.RangeRequest) -> pb.RangeResponse | LargeResponse:
        """Read keys at the current or an earlier revision."""
        check_range(request)
        note_keys(request.key, request.range_end)
        self._member.require_revisions()
        consistency = Consistency.STALE if request.serializable else Consistency.LINEARIZABLE
        try:
            if not _is_single_get(request):
                revision = self._await_revision(request.revision, consistency)
            elif (single := self._get(request.key, consistency)) is not None:
                return single
            else:
                yield_fairly()  # Many reads of a large value may share one read index.
                revision = self._store.state.revision
            with ReadContext() as context:
                while True:
                    waits = context.waits
                    response = finish_response(self._range(request, revision, context), context)
                    is_pinned = request.revision > 0 or context.snapshot is not None
                    if (
                        is_pinned
                        or context.waits == waits
                        or isinstance(response, pb.RangeResponse)
                    ):
                        return response
                    # The wait dropped the records, and their revision may be compacted by now.
                    context.restart()
                    revision = self._store.state.revision
        except NodeError as error:
            raise to_etcd_error(error) from None

    def range_stream(
        self, requests: Iterator[pb.RangeRequest], send: Callable[[Message | ChunkedMessage], None]
    ) -> None:
        """Send the response of ``range`` in parts. The last keys come with its other fields."""
        result = self.range(next(requests, pb.RangeRequest()))
        if not isinstance(result, LargeResponse):
            send(pb.RangeStreamResponse(range_response=result))
            return
        with closing(result.context):
            for message in split_range(result):
                send(message)

    def _get(self, key: bytes, consistency: Consistency) -> pb.RangeResponse | None:
        """Read one key, or return None if its value is large."""
        read = Read(key, consistency, self._timeout, current_requester.get())
        found, revision = execute(self._store, read)
        header = self._member.header(revision)
        if found is None:
            return pb.RangeResponse(header=header)
        if len(found.value) > INLINE_BYTES:
            return None
        return pb.RangeResponse(header=header, kvs=(to_key_value(key, found),), count=1)

    def _range(
        self, request: pb.RangeRequest, revision: int, context: ReadContext
    ) -> pb.RangeResponse | PartialMessage:
        source = RangeSource(self._store, revision, context)
        source.may_advance = request.revision <= 0
        try:
            return build_range_response(request, self._member.header(), source)
        except RevisionAdvancedError:
            return build_range_response(request, self._member.header(source.revision), source)
        finally:
            source.may_advance = False  # The response may read again while it is sent.

    def _await_revision(self, revision: int, consistency: Consistency) -> int:
        """Wait until a revision is readable and return it; 0 or less means the newest.

        Raises a NodeError.
        """
        store = self._store
        store.read(b"", consistency, self._timeout, current_requester.get())
        if revision > store.state.revision and consistency is Consistency.STALE:
            store.read(b"", Consistency.LINEARIZABLE, self._timeout, current_requester.get())
        if revision > store.state.revision:
            raise FutureRevision("")
        if 0 < revision < store.state.compacted:
            raise Compacted(store.state.compacted)
        return revision if revision > 0 else store.state.revision

    def put(self, request: pb.PutRequest) -> pb.PutResponse | LargeResponse:
        """Write a key."""
        put = to_put_operation(request)
        key, value = put.key, put.value or b""
        _check_size(len(key) + len(value))
        _check_size(len(value), self._max_value_bytes)
        if not self._store.state.revision:
            self._member.require_revisions()
        try:
            if request.prev_kv:
                self._check_previous(request)
            if request.ignore_value or request.ignore_lease:
                result = self._transact(Transaction((), (put,)))
            else:
                command = encode_put(key, value)
                if put.lifetime is not None:
                    command += encode_lifetime(put.lifetime)
                result = _checked_result(self._store.write(command, key, self._timeout))
            response = pb.PutResponse(header=self._member.header(result.revision))
            if request.prev_kv:
                return self._with_previous(response, "prev_kv", [(result.revision, 0, 1)])
        except NodeError as error:
            raise to_etcd_error(error) from None
        return response

    def _with_previous[M: Message](
        self,
        response: M,
        field: str,
        parts: list[ChangeSlice],
        replaced: PreviousValues | None = None,
    ) -> M | LargeResponse:
        """Add the records that a write replaced. No error may claim that it had no effect."""
        replaced = replaced or PreviousValues(self._store, ReadContext(after_write=True))
        try:
            with replaced.context as context:
                return finish_response(
                    with_records(response, field, replaced.collect(parts)), context
                )
        except NodeError, EtcdError:
            raise error_after_write() from None

    def _check_previous(self, request: pb.PutRequest | pb.DeleteRangeRequest) -> None:
        """Raise a NodeError unless the caller may read the previous values, as a watch would."""
        range_end = request.range_end if isinstance(request, pb.DeleteRangeRequest) else b""
        self._store.watches.authorize_previous(*scope_to_authorize(request.key, range_end))

    def delete_range(
        self, request: pb.DeleteRangeRequest
    ) -> pb.DeleteRangeResponse | LargeResponse:
        """Delete keys: atomically, unless they exceed the limit of one command."""
        deletion = to_delete_operation(request)
        note_keys(request.key, request.range_end)
        _check_size(request.ByteSize())
        self._member.require_revisions()
        try:
            if request.prev_kv:
                self._check_previous(request)
            if not request.range_end:
                command = encode_delete(request.key)
                result = _checked_result(self._store.write(command, request.key, self._timeout))
                return self._deleted(request, result, int(result.existed))
            result = self._transact(Transaction((), (deletion,)), in_parts=True)
            if result.status is Status.ABORTED:
                return self._delete_in_parts(request)
            return self._deleted(request, result, *decode_counts(result.counts))
        except NodeError as error:
            raise to_etcd_error(error) from None

    def _deleted(
        self, request: pb.DeleteRangeRequest, result: Result, count: int
    ) -> pb.DeleteRangeResponse | LargeResponse:
        response = pb.DeleteRangeResponse(
            header=self._member.header(result.revision), deleted=count
        )
        if count and request.prev_kv:
            return self._with_previous(response, "prev_kvs", [(result.revision, 0, count)])
        return response

    def _delete_in_parts(
        self, request: pb.DeleteRangeRequest
    ) -> pb.DeleteRangeResponse | LargeResponse:
        """Delete a range in key order, in parts that each have their own revision.

        A failure may leave the range partly deleted, so its error must not claim that nothing
        happened.
        """
        replaced = PreviousValues(self._store, ReadContext(after_write=True))
        parts: list[ChangeSlice] = []
        start, deleted, limit = request.key, 0, _PART_KEYS
        read = replaced.at if request.prev_kv else partial(replaced_at, self._store)
        while True:
            part = DeleteRange(start, request.range_end, limit)
            try:
                result = self._transact(Transaction((), (part,)))
                (count,) = decode_counts(result.counts)
                if not count:
                    break
                deleted += count
                parts.append((result.revision, 0, count))
                start, limit = _next_part(read(result.revision))
            except NodeError, EtcdError:
                if not parts:
                    raise
                raise error_after_write(Effect.PARTIAL) from None
        revision = max((revision for revision, _, _ in parts), default=result.revision)
        header = self._member.header(revision)
        response = pb.DeleteRangeResponse(header=header, deleted=deleted)
        if request.prev_kv:
            return self._with_previous(response, "prev_kvs", parts, replaced)
        return response

    def txn(self, request: pb.TxnRequest) -> pb.TxnResponse | LargeResponse:
        """Evaluate the comparisons and apply one of the two lists of operations atomically."""
        transaction = to_transaction(request)
        size_bytes = request.ByteSize()
        _check_size(size_bytes)
        if size_bytes > self._max_value_bytes:
            for put in iter_puts(request):
                _check_size(len(put.value), self._max_value_bytes)
        self._member.require_revisions()
        try:
            if is_read_only(transaction):
                mode = Consistency.STALE if is_serializable(request) else Consistency.LINEARIZABLE
                result = evaluate_read_only(self._store, transaction, mode, self._timeout)
            else:
                if self._store.watches.checks_permissions:
                    for each in writes_with_prev_kv(request):
                        self._check_previous(each)
                result = self._transact(transaction)
            return TxnResponseBuilder(self._member, request, _checked_result(result)).build()
        except NodeError as error:
            raise to_etcd_error(error) from None

    def _transact(self, transaction: Transaction, *, in_parts: bool = False) -> Result:
        """Apply a transaction. With ``in_parts``, "too large" is returned instead of raised."""
        command, keys = encode_command(transaction), written_keys(transaction)
        result = self._store.transact(command, keys, self._timeout)
        if in_parts and isinstance(result, Result) and result.abort_reason is AbortReason.TOO_LARGE:
            return result
        return _checked_result(result)

    def compact(self, request: pb.CompactionRequest) -> pb.CompactionResponse:
        """Compact the history before a revision. With ``physical``, also remove its records."""
        self._member.require_revisions()
        store, revision = self._store, request.revision
        try:
            store.read(b"", Consistency.LINEARIZABLE, self._timeout)
            if revision > store.state.revision:
                raise FutureRevision("")
            # A new store counts as compacted at 1, whereas etcd's accepts a compaction at 0 or 1.
            if revision <= store.state.compacted and not (
                store.state.compacted == 1 and revision >= 0
            ):
                raise Compacted(store.state.compacted)
            command = Compact(max(1, revision))  # without a revision, it needs no permission
            result = store.write(encode_command(command), None, self._timeout)
        except NodeError as error:
            raise to_etcd_error(error) from None
        try:
            # Each command removes a bounded part.
            while request.physical and store.state.would_compact(command):
                store.write(encode_command(command), None, self._timeout)
        except NodeError:
            raise error_after_write(Effect.PARTIAL) from None
        return pb.CompactionResponse(header=self._member.header(result.revision))


def _next_part(deleted: list[tuple[bytes, bytes | None]]) -> tuple[bytes, int]:
    """Return the first key and the key limit of the part that follows these deleted records."""
    size = sum([len(key) + len(record or b"") for key, record in deleted])
    return deleted[-1][0] + b"\0", max(1, min(_PART_KEYS, len(deleted) * _PART_BYTES // size))


def _is_single_get(request: pb.RangeRequest) -> bool:
    """Whether the request is for the current value of one key, with no option but a limit."""
    if request.range_end or request.revision > 0 or request.keys_only or request.count_only:
        return False
    return not (
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    )


def _check_size(size_bytes: int, max_bytes: int = MAX_REQUEST_BYTES) -> None:
    if size_bytes > max_bytes:
        raise server_error(Code.INVALID_ARGUMENT, "request is too large")


def _checked_result(result: Result | SessionResult) -> Result:
    """Return the result of a successful write, or raise the corresponding EtcdError."""
    if not isinstance(result, Result):
        raise TypeError(f"unexpected result of a write: {result}")
    if result.status is Status.ABORTED:
        raise abort_error(result)
    return result


def abort_error(result: Result) -> EtcdError:
    """Return the error for a write whose status is ABORTED."""
    return server_error(*_IMPOSSIBLE[result.abort_reason])
