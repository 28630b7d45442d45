"""The part ``reads`` of a store, limited to what the caller may read.

A read is authorized before it waits for the latest state, and again afterwards if permissions
changed in the meantime. A caller without read permission is never shown previous values.

The key ranges of a listing or a query of the history are checked or narrowed before it runs, so its
results, their number and its cursor cannot depend on any other key. The caller's current
permissions apply to all revisions.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from anchor.api.auth.authorized_watches import delegate
from anchor.event_loop.yielding import Yielder
from anchor.fsm import accessed_ranges
from anchor.security.permissions import (
    contains_key,
    intersect_ranges,
    prefix_range,
    single_key_range,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.api.auth.authorizer import Authorizer
    from anchor.api.auth.ownership import SessionOwnership
    from anchor.fsm import KeyRange, KeyValue, ListQuery, SessionInfo, Transaction
    from anchor.fsm.queries import Difference, LoggedChange
    from anchor.node.consistency import Consistency
    from anchor.node.reads.context import ReadContext
    from anchor.node.reads.downloads import BackupStream
    from anchor.node.reads.history import HistoryPage, HistoryRequest
    from anchor.node.reads.listing import EntryStream, KeyPage, ListedSession, LockPage
    from anchor.node.reads.lock_queues import QueueWatch
    from anchor.node.reads.pinned_state import PinnedState
    from anchor.node.reads.queries import Reads
    from anchor.node.reads.scanner import Cursor

    type _Ranges = tuple[KeyRange, ...]
else:
    Reads = object  # Nothing is inherited, so a method without a wrapper cannot be called.


BY_TRANSACTION = ", which this transaction requires"


class AuthorizedReads(Reads):
    """Authorizes each method of :class:`anchor.node.reads.queries.Reads`."""

    resolve_point = delegate("_reads")  # It returns only a revision and its time.

    def __init__(self, reads: Reads, authorizer: Authorizer, ownership: SessionOwnership) -> None:
        self._reads = reads
        self._authorizer = authorizer
        self._ownership = ownership

    def read_as_of(
        self, key: bytes, revision: int, consistency: Consistency, timeout_seconds: float
    ) -> KeyValue | None:
        self._authorizer.check_reads(single_key_range(key))
        found = self._reads.read_as_of(key, revision, consistency, timeout_seconds)
        self._authorizer.check_reads(single_key_range(key))
        return found

    def may_read(self, key: bytes) -> bool:
        return self._authorizer.may_read(key)

    def may_read_range(self, key_range: KeyRange) -> bool:
        permissions = self._authorizer.permissions()
        return permissions is not None and permissions.may_read(key_range)

    def read_few(
        self, key_range: KeyRange, revision: int, max_keys: int, max_bytes: int, *, keys_only: bool
    ) -> list[tuple[bytes, bytes]] | None:
        if not self.may_read_range(key_range):
            return None  # Confirming a denial blocks.
        return self._reads.read_few(key_range, revision, max_keys, max_bytes, keys_only=keys_only)

    def get_as_of(self, key: bytes, revision: int) -> KeyValue | None:
        self._authorizer.check_reads(single_key_range(key))
        return self._reads.get_as_of(key, revision)

    def last_deletion(self, key: bytes, revision: int) -> int | None:
        self._authorizer.check_reads(single_key_range(key))
        return self._reads.last_deletion(key, revision)

    def get_first(self, prefix: bytes) -> bytes | None:
        """Return the first key with a prefix, if the caller may read the whole prefix.

        A caller with only write permission gets the prefix itself in place of the key's name.
        """
        permissions, key_range = self._authorizer.permissions(), prefix_range(prefix)
        if (
            permissions is not None
            and permissions.may_write(key_range)
            and not permissions.may_read(key_range)
        ):
            return None if self._reads.get_first(prefix) is None else prefix
        self._authorizer.check_reads(key_range)
        return self._reads.get_first(prefix)

    def readable_ranges(
        self, key_range: KeyRange, consistency: Consistency, timeout_seconds: float
    ) -> tuple[int, _Ranges]:
        return _read_allowed(
            lambda: _allowed_ranges(self._authorizer, (key_range,), narrow=True),
            lambda _: self._reads.readable_ranges(key_range, consistency, timeout_seconds)[0],
        )

    def scan(self, key_range: KeyRange, revision: int, context: ReadContext) -> Cursor:
        self._authorizer.check_reads(key_range)
        return self._reads.scan(key_range, revision, context)

    def authorize_reads(self, transaction: Transaction) -> None:
        if self._authorizer.permissions() is None:
            self._authorizer.check_authenticated()
        reads, _ = accessed_ranges(transaction)
        self._authorizer.check_reads(*reads, reason=BY_TRANSACTION)

    def replaced_at(self, revision: int) -> list[tuple[bytes, bytes | None]]:
        """Return what a revision replaced, omitting values that the caller may not read."""
        permissions = self._authorizer.permissions()
        reads = () if permissions is None else permissions.reads
        return [
            (key, before if contains_key(reads, key) else None)
            for key, before in self._reads.replaced_at(revision)
        ]

    def keys(
        self,
        query: ListQuery,
        limit: int,
        consistency: Consistency,
        timeout_seconds: float,
        revision: int = 0,
    ) -> KeyPage:
        return read_keys(
            self._authorizer,
            query,
            lambda each: self._reads.keys(each, limit, consistency, timeout_seconds, revision),
        )

    def history_changes(
        self, request: HistoryRequest, consistency: Consistency, timeout_seconds: float
    ) -> HistoryPage[LoggedChange]:
        read = self._reads.history_changes
        return read_history(
            self._authorizer, request, lambda each: read(each, consistency, timeout_seconds)
        )

    def history_differences(
        self, request: HistoryRequest, consistency: Consistency, timeout_seconds: float
    ) -> HistoryPage[Difference]:
        read = self._reads.history_differences
        return read_history(
            self._authorizer, request, lambda each: read(each, consistency, timeout_seconds)
        )

    def locks(
        self, query: ListQuery, limit: int, consistency: Consistency, timeout_seconds: float
    ) -> LockPage:
        read = self._reads.locks
        return read_keys(
            self._authorizer, query, lambda each: read(each, limit, consistency, timeout_seconds)
        )

    def lock_queue(self, name: bytes, timeout_seconds: float) -> QueueWatch:
        """Authorize the start. A caller that keeps the result must authorize it like a watch."""
        self._authorizer.check_reads(prefix_range(name + b"/"))
        return self._reads.lock_queue(name, timeout_seconds)

    def entries(
        self, prefix: bytes, consistency: Consistency, timeout_seconds: float, revision: int = 0
    ) -> EntryStream:
        return _open_authorized(
            partial(self._authorizer.check_reads, prefix_range(prefix)),
            lambda: self._reads.entries(prefix, consistency, timeout_seconds, revision),
        )

    def backup(self, consistency: Consistency, timeout_seconds: float) -> BackupStream:
        """Start a backup. It contains all keys and token hashes, so it needs an administrator."""
        return _open_authorized(
            self._authorizer.check_admin, lambda: self._reads.backup(consistency, timeout_seconds)
        )

    def pin_state(self) -> PinnedState:
        self._authorizer.check_admin()
        return self._reads.pin_state()

    def sessions(self) -> list[SessionInfo]:
        visible, yielder = [], Yielder()
        for session in self._reads.sessions():
            yielder.maybe_yield()
            if self._ownership.is_visible(session):
                visible.append(session)
        return visible

    def sessions_from(self, start: bytes) -> Iterator[ListedSession]:
        return self._ownership.restrict(self._reads.sessions_from(start))

    def first_key_of_session(self, session: bytes, start: bytes) -> bytes | None:
        """Return the key to an administrator. Ownership checks use the unwrapped part."""
        self._authorizer.check_admin()
        return self._reads.first_key_of_session(session, start)

    def keys_of_session(self, session: bytes, context: ReadContext) -> Iterator[bytes]:
        """Yield the keys as long as the caller may read them, even if it owns the session."""
        for key in self._reads.keys_of_session(session, context):
            self._authorizer.check_reads(single_key_range(key))
            yield key


def _open_authorized[Stream: (BackupStream, EntryStream)](
    check: Callable[[], None], open_stream: Callable[[], Stream]
) -> Stream:
    """Open a download, and authorize it before and after its wait for the latest state."""
    check()
    stream = open_stream()
    try:
        check()
    except BaseException:
        stream.close()  # It pins data on disk, and only a few downloads can be open.
        raise
    return stream


def read_history[T](
    authorizer: Authorizer,
    request: HistoryRequest,
    read: Callable[[HistoryRequest], HistoryPage[T]],
) -> HistoryPage[T]:
    """Call ``read``, and again if permissions have changed meanwhile; raises NodeError."""
    page, allowed = _read_allowed(
        lambda: _allowed_ranges(authorizer, request.key_ranges, narrow=request.readable_only),
        lambda ranges: read(request._replace(key_ranges=ranges)),
    )
    return page._replace(restricted=allowed != request.key_ranges)


def read_keys[T](authorizer: Authorizer, query: ListQuery, read: Callable[[ListQuery], T]) -> T:
    """Call ``read``, and again if permissions have changed meanwhile; raises NodeError."""
    narrow = query.within is not None
    requested = (prefix_range(query.prefix),) if query.within is None else query.within
    return _read_allowed(
        lambda: _allowed_ranges(authorizer, requested, narrow=narrow),
        lambda ranges: read(query._replace(within=ranges) if narrow else query),
    )[0]


def _read_allowed[T](
    find_allowed: Callable[[], _Ranges], read: Callable[[_Ranges], T]
) -> tuple[T, _Ranges]:
    allowed = find_allowed()
    while True:
        page = read(allowed)
        used, allowed = allowed, find_allowed()
        if used == allowed:
            return page, allowed


def _allowed_ranges(authorizer: Authorizer, requested: _Ranges, *, narrow: bool) -> _Ranges:
    if not narrow:
        authorizer.check_reads(*requested)
        return requested
    while (permissions := authorizer.permissions()) is None:
        authorizer.check_authenticated()
    return intersect_ranges(permissions.reads, requested)
