"""The gRPC adapter that serves Range, Put, DeleteRange and Txn on the event loop.

Most of these calls need one request to the store and have a short response. The event loop submits
them and sends the response without a greenlet. A call gets a greenlet afterwards if its response
turns out to be long. Invalid calls, and those that need several requests, go to ``kv.py``.

A call also continues on a greenlet if it names a revision or runs a nested transaction, or if a
denial must be confirmed. Its ranges then need no second read index. Calls that are likely to be
long start on a greenlet: counts, large pages, and ranges that were long a moment ago. A response
above 8 KiB that cannot be sent at once goes to a greenlet too, which reserves its memory.
"""

from __future__ import annotations

from contextvars import copy_context
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Any, Protocol

from google.protobuf.message import DecodeError

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.context import ServiceContext
from anchor.etcd.error_mapping import error_after_write, to_etcd_error
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.etcd.responses.key_values import value_prefix
from anchor.etcd.services.kv import abort_error
from anchor.etcd.services.lease import lease_expiry
from anchor.etcd.services.range import check_range
from anchor.etcd.services.short_responses import LongRanges, ShortResponse, encode_updated
from anchor.etcd.services.txn import (
    is_serializable,
    iter_ranges,
    to_transaction,
    to_update_command,
    writes_with_prev_kv,
)
from anchor.etcd.services.txn_response import TxnResponseBuilder
from anchor.etcd.txn_limits import parse_txn
from anchor.event_loop.internal_errors import CLIENT_MESSAGE, report
from anchor.event_loop.request_trace import (
    Requester,
    current_requester,
    current_trace,
    delivery,
    note_keys,
)
from anchor.fsm import (
    Status,
    encode_command,
    encode_delete,
    encode_lifetime,
    encode_put,
    key_range_of,
    written_keys,
)
from anchor.fsm.encoding.fast_path import read_plain_put, varint, wrap_put
from anchor.fsm.reads import MIN_SCAN_KEYS
from anchor.node.consistency import Consistency
from anchor.node.reads.context import CHUNK_BYTES
from anchor.node.requests.authors import author_tag
from anchor.node.requests.request import Read, Txn, WriteKey
from anchor.replica.errors import NodeError
from anchor.settings import MAX_KEY_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextvars import Context

    from anchor.etcd.responses.large import LargeResponse
    from anchor.fsm import KeyValue, Result, Transaction
    from anchor.node.requests.request import OnDone, SubmitAs
    from anchor.node.store import Store
    from anchor.security.identities import CertificateUser

_KEY_TAG = pb.RangeRequest.KEY_FIELD_NUMBER << 3 | 2
_HEADER_BYTES = 2  # of a short key: its tag and its length
_SHORT_KEY_BYTES = 0x80  # a smaller length is one byte long
_LARGE_BYTES = 8 << 10  # a larger response may have to wait for memory
_COUNT_ONE = pb.RangeResponse(count=1).SerializeToString()
_DELETED_ONE = pb.DeleteRangeResponse(deleted=1).SerializeToString()
# Once the node has reached the read index, a request with this suffix is still linearizable.
_SERIALIZABLE = pb.RangeRequest(serializable=True).SerializeToString()
_LINEARIZABLE, _STALE, _ABORTED = Consistency.LINEARIZABLE, Consistency.STALE, Status.ABORTED


class UnaryCall(Requester, Protocol):
    """A call that waits for its response. It is ended by one of these methods."""

    token: bytes | None
    cert_user: CertificateUser | None
    host: str
    history_message: str

    def can_respond(self, size: int) -> bool:
        """Return whether a response of this size would be sent at once."""

    def respond(self, response: bytes) -> None:
        """Send a serialized response. Never blocks."""

    def fail(self, error: EtcdError) -> None:
        """End the call with an error."""

    def run_on_greenlet(self, request: bytes, resume: Callable[[Any], Any] | None = None) -> None:
        """Serve the call with this request through the ordinary handler, or through ``resume``.

        That takes the parsed request, and is not preceded by authentication or other checks. A
        read that has to wait for memory drops its result and goes to the ordinary handler.
        """


class FastPathService:
    """Each public method returns False for a call that it leaves to the ordinary handler.

    ``submit_as`` submits a request with the credentials of its call.
    """

    def __init__(
        self,
        store: Store,
        timeout_seconds: float,
        max_value_bytes: int,
        submit_as: SubmitAs,
    ) -> None:
        self._store = store
        self._member = ServiceContext(store, timeout_seconds)
        self._timeout = timeout_seconds
        self._max_value_bytes = max_value_bytes
        self._submit_as = submit_as
        self._long_ranges = LongRanges()

    def range(self, message: bytes, call: UnaryCall) -> bool:
        """Submit a ``RangeRequest`` for the current revision, unless it expects many keys."""
        if key := _only_key(message):
            read = Read(key, _LINEARIZABLE, self._timeout, call)
            return self._submit(read, call, partial(self._on_read, call, key))
        if len(message) >= _LARGE_BYTES:
            return False
        try:
            request = pb.RangeRequest.FromString(message)
            check_range(request)
        except DecodeError, EtcdError:
            return False
        if self._needs_scan(request):
            return False
        on_readable = partial(self._on_range_readable, call, message, request)
        return self._submit_barrier(call, on_readable, is_stale=request.serializable)

    def put(self, message: bytes, call: UnaryCall) -> bool:
        """Submit a ``PutRequest`` that has only a key, a value and perhaps a lease."""
        if len(message) >= self._max_value_bytes:
            return False
        if (plain := read_plain_put(message)) is not None:
            key, command = plain[0], wrap_put(message)
        else:
            try:
                put = pb.PutRequest.FromString(message)
            except DecodeError:
                return False
            key = put.key  # Each access copies the field.
            if not 0 < len(key) <= MAX_KEY_BYTES:
                return False
            if put.prev_kv or put.ignore_value or put.ignore_lease:
                return False
            command = encode_put(key, put.value)
            if lifetime := lease_expiry(put.lease):
                command += encode_lifetime(lifetime)
        request = WriteKey(command, key, self._timeout, self._author_of(call), call)
        return self._submit(request, call, partial(self._on_written, call))

    def delete_range(self, message: bytes, call: UnaryCall) -> bool:
        """Submit a ``DeleteRangeRequest`` that has only a key."""
        if not (key := _only_key(message)):
            return False
        request = WriteKey(encode_delete(key), key, self._timeout, self._author_of(call), call)
        return self._submit(request, call, partial(self._on_deleted, call))

    def txn(self, message: bytes, call: UnaryCall) -> bool:
        """Submit a ``TxnRequest``."""
        if len(message) >= self._max_value_bytes:
            return False
        if update := to_update_command(message):
            command, key = update
            txn = Txn(command, frozenset((key,)), self._timeout, self._author_of(call), call)
            return self._submit(txn, call, partial(self._on_updated, call, message))
        try:
            request = parse_txn(message)
            transaction = to_transaction(request)
        except DecodeError, EtcdError:
            return False
        keys = written_keys(transaction)
        if keys is not None and not keys:
            on_readable = partial(self._on_txn_readable, call, message, request, transaction)
            is_long = any(map(self._needs_scan, iter_ranges(request)))
            return not is_long and self._submit_barrier(
                call, on_readable, is_stale=is_serializable(request)
            )
        if (
            self._store.watches.checks_permissions
            and next(writes_with_prev_kv(request), None) is not None
        ):
            return False  # Authorizing that may block.
        on_done = partial(self._on_transacted, call, message, request, transaction)
        txn = Txn(encode_command(transaction), keys, self._timeout, self._author_of(call), call)
        return self._submit(txn, call, on_done)

    def _needs_scan(self, request: pb.RangeRequest) -> bool:
        if request.revision > 0 or request.count_only or request.limit >= MIN_SCAN_KEYS:
            return True
        return key_range_of(request.key, request.range_end) in self._long_ranges

    def _submit_barrier(self, call: UnaryCall, on_done: OnDone, *, is_stale: bool) -> bool:
        barrier = Read(b"", _STALE if is_stale else _LINEARIZABLE, self._timeout, call)
        return self._submit(barrier, call, on_done)

    def _author_of(self, call: UnaryCall) -> bytes:
        """Return the author of a call's write, which ``submit_as`` replaces with a user."""
        return author_tag(call.host, call.history_message)

    def _submit(self, request: Read | WriteKey | Txn, call: UnaryCall, on_done: OnDone) -> bool:
        if not self._store.state.revision:  # enabling revisions blocks
            return False
        return self._submit_as(
            call.token, call.cert_user, call.host, request, on_done, call.history_message
        )

    def _on_read(
        self, call: UnaryCall, key: bytes, outcome: tuple[KeyValue | None, int] | Exception
    ) -> None:
        if isinstance(outcome, Exception):
            _fail(call, outcome)
            return
        found, revision = outcome
        value_bytes = 0 if found is None else len(found.value)
        if value_bytes >= CHUNK_BYTES:
            # The ordinary handler sends it in chunks, so a slow client holds only one.
            call.run_on_greenlet(_stale_read(key))
            return
        try:
            header = self._member.encode_header(revision)
            response = header if found is None else _encode_found(header, key, found)
        except Exception as error:  # noqa: BLE001 - the call must end
            report("a gRPC call", error)
            call.fail(server_error(Code.INTERNAL, CLIENT_MESSAGE))
            return
        if value_bytes < _LARGE_BYTES or call.can_respond(len(response)):
            call.respond(response)
        else:
            _respond_on_greenlet(call, _stale_read(key), response)

    def _on_written(self, call: UnaryCall, outcome: Result | Exception) -> None:
        if isinstance(outcome, Exception):
            _fail(call, outcome)
        elif outcome.status is _ABORTED:
            call.fail(abort_error(outcome))
        else:
            call.respond(self._member.encode_header(outcome.revision))

    def _on_deleted(self, call: UnaryCall, outcome: Result | Exception) -> None:
        if isinstance(outcome, Exception) or not outcome.existed:
            self._on_written(call, outcome)
        else:
            call.respond(self._member.encode_header(outcome.revision) + _DELETED_ONE)

    def _on_range_readable(
        self, call: UnaryCall, message: bytes, request: pb.RangeRequest, outcome: object
    ) -> None:
        message += _SERIALIZABLE
        if isinstance(outcome, Exception):
            _fail(call, outcome)
        elif not self._respond_at_once(call, message, 0, ShortResponse.range, request):
            call.run_on_greenlet(message)

    def _on_txn_readable(
        self,
        call: UnaryCall,
        message: bytes,
        request: pb.TxnRequest,
        transaction: Transaction,
        outcome: object,
    ) -> None:
        encode = ShortResponse.read_only_txn
        if isinstance(outcome, Exception):
            _fail(call, outcome)
        elif not self._respond_at_once(call, message, 0, encode, request, transaction):
            for each in iter_ranges(request):
                each.serializable = True  # as ``_SERIALIZABLE`` does
            call.run_on_greenlet(request.SerializeToString())

    def _on_transacted(
        self,
        call: UnaryCall,
        message: bytes,
        request: pb.TxnRequest,
        transaction: Transaction,
        outcome: Result | Exception,
    ) -> None:
        if isinstance(outcome, Exception) or outcome.status is _ABORTED:
            self._on_written(call, outcome)
        elif call.has_cancelled(others_wait=False):
            call.fail(error_after_write())
        elif not self._respond_at_once(
            call, message, outcome.revision, ShortResponse.txn, request, transaction, outcome
        ):
            call.run_on_greenlet(message, partial(self._read_results, copy_context(), outcome))

    def _on_updated(self, call: UnaryCall, message: bytes, outcome: Result | Exception) -> None:
        if isinstance(outcome, Exception):
            _fail(call, outcome)
        elif not outcome.existed:
            request = parse_txn(message)
            self._on_transacted(call, message, request, to_transaction(request), outcome)
        else:
            revision = outcome.revision
            call.respond(self._member.encode_header(revision) + encode_updated(revision))

    def _respond_at_once(
        self,
        call: UnaryCall,
        message: bytes,
        revision: int,
        encode: Callable[..., bytes | None],
        *arguments: object,
    ) -> bool:
        """Send what a method of ``ShortResponse`` returns, if any. Revision 0 is the newest."""
        revision = revision or self._store.state.revision
        short = ShortResponse(self._store, revision, self._long_ranges)
        try:
            fields = encode(short, *arguments)
        except NodeError:  # The ordinary handler meets the error too, and reports it.
            return False
        except Exception as error:  # noqa: BLE001 - the ordinary handler ends the call
            report("a gRPC call", error)
            return False
        if fields is None:
            return False
        response = self._member.encode_header(revision) + fields
        shared_seconds = delivery.lookup_seconds  # A slow call reports its own reads too.
        delivery.lookup_seconds += monotonic() - short.started_at
        if len(response) < _LARGE_BYTES or call.can_respond(len(response)):
            call.respond(response)
        else:
            _respond_on_greenlet(call, message, response)
        delivery.lookup_seconds = shared_seconds
        return True

    def _read_results(
        self, caller: Context, result: Result, request: pb.TxnRequest
    ) -> pb.TxnResponse | LargeResponse:
        """Build the response to an applied transaction, on a greenlet and as its caller."""
        _adopt(caller)
        try:
            return TxnResponseBuilder(self._member, request, result).build()
        except NodeError as error:
            raise to_etcd_error(error) from None


def _stale_read(key: bytes) -> bytes:
    return pb.RangeRequest(key=key).SerializeToString() + _SERIALIZABLE


def _only_key(message: bytes) -> bytes:
    """Return the key of a request that has nothing but a short key, or else ``b""``."""
    size = len(message) - _HEADER_BYTES
    is_key = 0 < size < _SHORT_KEY_BYTES and message[0] == _KEY_TAG and message[1] == size
    return message[_HEADER_BYTES:] if is_key else b""


def _respond_on_greenlet(call: UnaryCall, request: bytes, response: bytes) -> None:
    """Send a response for which memory must be reserved."""
    caller = copy_context()

    def resume(parsed: object) -> bytes:
        _adopt(caller)
        if isinstance(parsed, pb.RangeRequest):
            note_keys(parsed.key, parsed.range_end)
        return response

    call.run_on_greenlet(request, resume)


def _adopt(caller: Context) -> None:
    """Continue as the caller. A reused greenlet still has the user of its previous call."""
    for variable, value in caller.items():
        if variable is not current_trace and variable is not current_requester:
            variable.set(value)


def _encode_found(header: bytes, key: bytes, found: KeyValue) -> bytes:
    """Encode the ``RangeResponse`` for a short key, with one copy of its value."""
    value, _, _, version, created, modified, expiry = found
    head = b"\x0a%c%b\x10%b\x18%b\x20%b%b" % (
        len(key), key, varint(created), varint(modified), varint(version),
        value_prefix(len(value)),
    )  # fmt: skip
    lease = b"\x30" + varint(expiry.lease % 2**64) if expiry and expiry.lease else b""
    size = varint(len(head) + len(value) + len(lease))
    return b"".join((header, b"\x12", size, head, value, lease, _COUNT_ONE))


def _fail(call: UnaryCall, error: Exception) -> None:
    if isinstance(error, NodeError):
        call.fail(to_etcd_error(error))
        return
    call.fail(server_error(Code.UNAVAILABLE, "request timed out"))  # the outcome is unknown
    raise error  # the store logs it
