"""The calls that wait for a lock or for leadership.

1. A call writes the key of its lease. A repeated call, such as a retry on another node, writes
   the key again, which keeps its position and changes its ``mod_revision``.
2. The call watches its own key and the one before it, and reads the queue again when either is
   deleted. It succeeds once a linearizable read shows its key in the first position. The first
   read needs no round of its own: the call's write has just brought this node up to date.
3. A call that ends in any other way deletes its key, but only if the ``mod_revision`` is still
   its own. The deletion can be delayed for any time, and must not release a lock that a later
   call has acquired. It is retried in the background until the node has a leader again.
4. A repeated call deletes the key only while another key is ahead of it, because the earlier call
   may still be waiting.

The client must keep its lease alive while it waits. A call outlasts a change of leader, unless it
has ``hasleader`` metadata and the node stays without one. If the node fails, the key may stay, and
a call on another node with the same lease keeps its position. If the user loses read permission,
the call fails, and the key stays until its lease ends.
"""

from __future__ import annotations

from contextlib import closing, suppress
from typing import TYPE_CHECKING, NamedTuple

import gevent

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.error_mapping import to_etcd_error
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.etcd.responses.chunked import ChunkedMessage
from anchor.etcd.responses.key_values import to_key_value
from anchor.etcd.services.range import first_record
from anchor.etcd.services.range_source import RangeSource
from anchor.etcd.services.watch_events import EventFormat
from anchor.event_loop.request_trace import current_requester, note_long_wait, spawn_with_context
from anchor.fsm import KEY_PREFIX, decode_value, prefix_end
from anchor.node.consistency import Consistency
from anchor.node.reads.context import ReadContext
from anchor.node.watch.fan_out import WatchScope
from anchor.replica.errors import Compacted, NodeError, NoLeader, Overloaded, RequestTimeout

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.etcd.context import ServiceContext
    from anchor.etcd.responses.key_values import Record
    from anchor.etcd.services.kv import KvService
    from anchor.etcd.services.watch import WatchService

MAX_WAITING_BYTES = 16 << 20  # of the requests of all waiting calls
_LEASE_EXPIRED = "mutex: session is expired"  # etcd's text


class Waiters:
    """The waiting calls of a node, of which there are at most ``max_calls``."""

    def __init__(self, queues: Queues, kv: KvService, max_calls: int) -> None:
        self._queues = queues
        self._kv = kv
        self._max_calls = max_calls
        self._calls = self._bytes = 0  # including the calls that are still deleting their keys

    def acquire(self, prefix: bytes, put: pb.PutRequest, size: int) -> Position:
        """Write a key and wait until it is the first. The greenlet may be killed at any time.

        ``size`` is that of the request, in bytes.
        """
        if self._calls >= self._max_calls or self._bytes + size > MAX_WAITING_BYTES:
            raise server_error(Code.RESOURCE_EXHAUSTED, "too many requests")
        self._count(1, size)
        # The write has its own greenlet, so that its outcome is known even after a cancellation.
        write = spawn_with_context(self._write, put)
        try:
            written = write.get()
            if isinstance(written, EtcdError):
                raise written  # noqa: TRY301 - the handler below is for all failures
            position = self._queues.position(prefix, put.key, written)
            while True:
                is_queued = 0 < position.created <= written
                if not (is_queued and position.predecessor):
                    break
                note_long_wait()
                self._queues.await_deletion((put.key, position.predecessor), position.revision)
                position = self._queues.position(prefix, put.key)
        except BaseException:
            spawn_with_context(self._leave, prefix, put.key, write, size)
            raise
        self._count(-1, -size)
        if not is_queued:
            raise EtcdError(Code.UNKNOWN, _LEASE_EXPIRED)
        return position

    def _count(self, calls: int, size: int) -> None:
        self._calls += calls
        self._bytes += size

    def _write(self, put: pb.PutRequest) -> int | EtcdError:
        """Return the revision of the write."""
        try:
            response = self._kv.put(put)
        except EtcdError as error:
            if error.code is Code.NOT_FOUND:  # etcd's lock server loses this code
                return EtcdError(Code.UNKNOWN, error.text)
            return error
        assert isinstance(response, pb.PutResponse)  # noqa: S101 - it has no previous value
        return response.header.revision

    def _leave(
        self, prefix: bytes, key: bytes, write: gevent.Greenlet[..., int | EtcdError], size: int
    ) -> None:
        """Clean up after a failed or cancelled call. If that is denied, the lease has to."""
        current_requester.set(None)  # the client is gone, which must not cancel these requests
        try:
            written = write.get()
            if not isinstance(written, EtcdError):
                with suppress(EtcdError):
                    self._delete(prefix, key, written)
        finally:
            self._count(-1, -size)

    def _delete(self, prefix: bytes, key: bytes, written: int) -> None:
        is_unchanged = pb.Compare(key=key, target=pb.Compare.MOD, mod_revision=written)
        delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key))
        request = pb.TxnRequest(compare=[is_unchanged], success=[delete])
        position = self._queues.position(prefix, key)
        if position.created == written:
            self._apply_eventually(request)
            return
        # An earlier call created the key, and acquires the lock as soon as the key is the first.
        predecessor = b""
        while position.predecessor not in {b"", predecessor}:
            predecessor = position.predecessor
            exists, is_ahead = (
                pb.Compare(key=predecessor, target=pb.Compare.CREATE, result=op, create_revision=n)
                for op, n in ((pb.Compare.GREATER, 0), (pb.Compare.LESS, position.created))
            )
            request = pb.TxnRequest(compare=[is_unchanged, exists, is_ahead], success=[delete])
            self._apply_eventually(request)
            position = self._queues.position(prefix, key)

    def _apply_eventually(self, request: pb.TxnRequest) -> None:
        while True:
            try:
                self._kv.txn(request)
            except EtcdError as error:
                is_transient = error.code in {Code.UNAVAILABLE, Code.RESOURCE_EXHAUSTED}
                if is_transient and not error.is_member_gone:
                    gevent.sleep(RETRY_SECONDS)
                    continue
            return


RETRY_SECONDS = 0.2
_TRANSIENT_ERRORS = (NoLeader, RequestTimeout, Overloaded, Compacted)


class Position(NamedTuple):
    """A key's position as of ``revision``. ``created`` is 0 if the key does not exist."""

    revision: int
    created: int
    predecessor: bytes  # empty for the first key


class _Finished(Exception):  # noqa: N818 - not an error
    """Ends an internal watch."""


class Queues:
    """All reads are linearizable, and all methods raise EtcdError. A prefix is ``NAME/``."""

    def __init__(self, context: ServiceContext, watches: WatchService) -> None:
        self._context = context
        self._store = context.store
        self._watches = watches

    def authorize(self, prefix: bytes) -> None:
        """Raise an EtcdError unless the caller may read the queue."""
        scope = WatchScope(KEY_PREFIX + prefix, is_prefix=True)
        try:
            self._store.watches.authorize_watch(scope, EventFormat())
        except NodeError as error:
            raise to_etcd_error(error) from None

    def first(self, prefix: bytes, *, retries: bool = False) -> tuple[int, pb.KeyValue | None]:
        """Return the current revision and the first key. ``retries`` outlasts a failover."""
        revision, first = self._read(lambda source: _find(source, prefix), retries=retries)
        return revision, first and to_key_value(first[0], decode_value(first[1]))

    def position(self, prefix: bytes, key: bytes, written: int = 0) -> Position:
        """Return the position of a key, waiting for a leader if necessary.

        ``written`` is the revision of a write that the caller has just made, if any.
        """

        def locate(source: RangeSource) -> tuple[int, bytes]:
            own = self._store.reads.get_as_of(key, source.revision)
            created = 0 if own is None else own.create_revision
            closest = _find(source, prefix, before=created) if created > 1 else None
            return created, b"" if closest is None else closest[0]

        revision, (created, predecessor) = self._read(locate, retries=True, written=written)
        return Position(revision, created, predecessor)

    def _read[T](
        self, select: Callable[[RangeSource], T], *, retries: bool, written: int = 0
    ) -> tuple[int, T]:
        """Return the current revision, and what ``select`` makes of the queue at that revision."""
        self._context.require_revisions()
        store = self._store
        while True:
            try:
                if not 0 < written <= store.state.revision:
                    store.read(b"", Consistency.LINEARIZABLE, self._context.timeout_seconds)
                revision = store.state.revision
                with closing(ReadContext()) as context:
                    return revision, select(RangeSource(store, revision, context))
            except NodeError as error:
                if not (retries and isinstance(error, _TRANSIENT_ERRORS)):
                    raise to_etcd_error(error) from None
            written = 0  # no longer recent
            gevent.sleep(RETRY_SECONDS)

    def await_deletion(self, keys: Sequence[bytes], after: int) -> None:
        """Wait until one of the keys is deleted after this revision, or may have been."""
        no_puts = [pb.WatchCreateRequest.NOPUT]
        watches = [pb.WatchCreateRequest(key=key, filters=no_puts) for key in keys]
        self.watch(watches, after, lambda _event: False)

    def watch(
        self,
        watches: Sequence[pb.WatchCreateRequest],
        after: int,
        on_event: Callable[[pb.Event], bool],
    ) -> None:
        """Pass the events after a revision to ``on_event`` for as long as it returns True.

        This also returns if the history is compacted or a permission is revoked. The caller's next
        read finds out which.
        """

        def receive(sent: pb.WatchResponse | bytes | ChunkedMessage) -> None:
            if isinstance(sent, ChunkedMessage):
                with closing(sent):
                    sent = b"".join(sent.chunks)
            response = pb.WatchResponse.FromString(sent) if isinstance(sent, bytes) else sent
            del sent
            if response.canceled or not all(map(on_event, response.events)):
                raise _Finished

        for watch in watches:
            watch.start_revision = after + 1
        requests = [pb.WatchRequest(create_request=watch) for watch in watches]
        with suppress(_Finished):
            self._watches.watch(iter(requests), receive)


def _find(source: RangeSource, prefix: bytes, before: int = 0) -> Record | None:
    """Return the oldest key of a queue, or the newest that was created ``before`` a revision."""
    request = pb.RangeRequest(
        key=prefix,
        range_end=prefix_end(prefix),
        limit=1,
        sort_target=pb.RangeRequest.CREATE,
        sort_order=pb.RangeRequest.DESCEND if before else pb.RangeRequest.ASCEND,
        max_create_revision=before and before - 1,
    )
    return first_record(request, source)
