"""Reads and watches the queue of a lock or election."""

from __future__ import annotations

from contextlib import closing, suppress
from typing import TYPE_CHECKING, NamedTuple, TypeVar

import gevent

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.error_mapping import to_etcd_error
from anchor.etcd.responses.chunked import ChunkedMessage
from anchor.etcd.responses.key_values import to_key_value
from anchor.etcd.services.range import first_record
from anchor.etcd.services.range_source import RangeSource
from anchor.etcd.watch.events import EventFormat
from anchor.fsm import KEY_PREFIX, decode_value, prefix_end
from anchor.node.consistency import Consistency
from anchor.node.reads.context import ReadContext
from anchor.node.watch.fan_out import WatchScope
from anchor.replica.errors import Compacted, NodeError, NoLeader, Overloaded, RequestTimeout

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.etcd.context import ServiceContext
    from anchor.etcd.responses.key_values import Record
    from anchor.etcd.watch.service import WatchService

_T = TypeVar("_T")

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

    def position(self, prefix: bytes, key: bytes) -> Position:
        """Return the position of a key, waiting for a leader if necessary."""

        def locate(source: RangeSource) -> tuple[int, bytes]:
            own = self._store.reads.get_as_of(key, source.revision)
            created = 0 if own is None else own.create_revision
            closest = _find(source, prefix, before=created) if created > 1 else None
            return created, b"" if closest is None else closest[0]

        revision, (created, predecessor) = self._read(locate, retries=True)
        return Position(revision, created, predecessor)

    def _read(self, select: Callable[[RangeSource], _T], *, retries: bool) -> tuple[int, _T]:
        """Return the current revision, and what ``select`` makes of the queue at that revision."""
        self._context.require_revisions()
        store = self._store
        while True:
            try:
                store.read(b"", Consistency.LINEARIZABLE, self._context.timeout_seconds)
                revision = store.state.revision
                with closing(ReadContext()) as context:
                    return revision, select(RangeSource(store, revision, context))
            except NodeError as error:
                if not (retries and isinstance(error, _TRANSIENT_ERRORS)):
                    raise to_etcd_error(error) from None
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
