"""Follows the queues of the locks that this node's clients wait for, and wakes those clients.

The node reads a queue once, and then applies each change of its keys. A hand-over therefore takes
constant time, and wakes only the clients that it admits. :mod:`anchor.client.core.lock_queue`
defines the keys and who holds a lock.

Contenders join only at the tail, so a holder remains one until it leaves. A queue that lags behind
the leader's state can therefore admit a client late, but never wrongly.
"""

from __future__ import annotations

import re
from collections import Counter, OrderedDict
from contextlib import closing, suppress
from itertools import groupby
from operator import itemgetter
from typing import TYPE_CHECKING, NamedTuple

import gevent
from gevent.event import Event
from gevent.lock import Semaphore

from anchor.event_loop.yielding import Yielder
from anchor.fsm import KEY_PREFIX, prefix_end
from anchor.fsm.encoding.records import expires, expiry_of, header_bytes, unpack_header
from anchor.node.reads.context import ReadContext
from anchor.node.watch.fan_out import NullFormat, WatchScope
from anchor.replica.errors import Compacted

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from anchor.fsm import Change, KeyRange
    from anchor.node.reads.scanner import Cursor
    from anchor.node.watch.fan_out import WatchHub
    from anchor.replica.errors import NodeError

    Scan = Callable[[KeyRange, int, ReadContext], Cursor]

KEEP_SECONDS, MIN_KEPT_ENTRIES = 10.0, 16
"""A long queue is followed for this long after its last use. A short one is cheap to read again."""

_SUFFIX = re.compile(rb"([0-9a-f]{1,16})(?:\.limit=([1-9][0-9]{0,8}))?")
_RECHECK_SECONDS = 0.1  # the hub drops its callbacks when it cancels its watchers


class Contender(NamedTuple):
    """A holder or waiter. ``token`` is the create revision of its key."""

    token: int
    session: bytes


class LockQueue:
    """The holders and waiters below ``prefix``, each by key and in order of arrival."""

    def __init__(self, prefix: bytes) -> None:
        self.holders: OrderedDict[bytes, Contender] = OrderedDict()
        self.waiters: OrderedDict[bytes, Contender] = OrderedDict()
        self._prefix = prefix
        self._limits: dict[bytes, int] = {}  # by session; the default is 1
        self._holder_limits: Counter[int] = Counter()

    def get(self, key: bytes) -> Contender | None:
        """Return the contender that owns a key, or None if the key is not in the queue."""
        return self.holders.get(key) or self.waiters.get(key)

    def apply(self, records: Iterable[tuple[bytes, bytes | None, bytes | None]]) -> list[bytes]:
        """Apply the changes of one revision: keys with their new and their previous record.

        Return the keys that became holders or left the queue.
        """
        changed: list[bytes] = []
        arrivals: dict[bytes, Contender] = {}
        limits: dict[bytes, int] = {}
        for key, after, before in records:
            old, new = self._parse(key, before), self._parse(key, after)
            if old == new:
                continue
            if old is not None and old[1]:
                limits[old[0].session] = 1
            elif old is not None:
                arrivals.pop(key, None)
                self._remove(key)
                changed.append(key)
            if new is not None and new[1]:
                limits[new[0].session] = new[1]
            elif new is not None:
                arrivals[key] = new[0]
        is_in_order = self._set_limits(limits)
        for key in sorted(arrivals, key=lambda each: (arrivals[each].token, each)):
            last = next(reversed((self.waiters or self.holders).values()), None)
            is_in_order &= last is None or last.token <= arrivals[key].token
            self.waiters[key] = arrivals[key]
        if not is_in_order:
            self._reorder()
        return changed + self._admit()

    def _parse(self, key: bytes, record: bytes | None) -> tuple[Contender, int] | None:
        """Return the owner of a key, and the limit that the key announces (0 for a queue key)."""
        match = _SUFFIX.fullmatch(key, len(self._prefix))
        if record is None or match is None:
            return None
        session = expiry_of(record).session if expires(record) else b""
        number = session[:8].hex().encode()
        is_own = match[1] == number or (not match[2] and match[1] == number.lstrip(b"0"))
        return (
            (Contender(unpack_header(record)[3], session), int(match[2] or 0)) if is_own else None
        )

    def _limit(self, contender: Contender) -> int:
        return self._limits.get(contender.session, 1)

    def _remove(self, key: bytes) -> None:
        self.waiters.pop(key, None)
        if (holder := self.holders.pop(key, None)) is not None:
            self._holder_limits -= Counter((self._limit(holder),))

    def _set_limits(self, limits: dict[bytes, int]) -> bool:
        """Return False if a holder's limit has changed, which only an operator can cause."""
        is_unchanged = True
        for session, limit in limits.items():
            number = session[:8].hex().encode()
            for suffix in (number, number.lstrip(b"0")):
                is_unchanged &= self._prefix + suffix not in self.holders
            self._limits[session] = limit
            if limit == 1:
                del self._limits[session]
        return is_unchanged

    def _reorder(self) -> None:
        entries = [*self.holders.items(), *self.waiters.items()]
        self.waiters = OrderedDict(sorted(entries, key=lambda each: (each[1].token, each[0])))
        self.holders.clear()
        self._holder_limits.clear()

    def _admit(self) -> list[bytes]:
        admitted = []
        while self.waiters:
            key, first = next(iter(self.waiters.items()))
            if len(self.holders) >= min([self._limit(first), *self._holder_limits]):
                break
            self.holders[key] = self.waiters.pop(key)
            self._holder_limits[self._limit(first)] += 1
            admitted.append(key)
        return admitted


class LockQueues:
    """The queues that are in use on this node."""

    def __init__(self, hub: WatchHub, scan: Scan) -> None:
        self._hub = hub
        self._scan = scan
        self._watches: dict[bytes, QueueWatch] = {}

    def open(self, name: bytes) -> QueueWatch:
        """Return the watch of a lock's queue, which the caller must close. Raises a NodeError.

        The queue includes every change that was applied before this call.
        """
        hub = self._hub
        hub.dispatch()
        revision = hub.revision
        while hub.delivered_revision < revision:
            delivered = Event()
            hub.call_when_delivered(delivered.set)
            delivered.wait(_RECHECK_SECONDS)
        if (watch := self._watches.get(name)) is None:
            watch = QueueWatch(name + b"/", hub, self._scan, lambda: self._watches.pop(name))
            self._watches[name] = watch
        watch.open()
        return watch


class QueueWatch(NullFormat):
    """Keeps one queue current for all of its users.

    It is its own watch format, because the hub shows the changes themselves only to a format.
    """

    def __init__(
        self, prefix: bytes, hub: WatchHub, scan: Scan, on_end: Callable[[], object]
    ) -> None:
        self.scope = WatchScope(KEY_PREFIX + prefix, is_prefix=True)
        self._prefix = prefix
        self._hub = hub
        self._scan = scan
        self._on_end = on_end
        self._queue: LockQueue | None = None  # None while it has to be read
        self._missed: list[Change] | None = None  # the changes during that read
        self._loading = Semaphore()
        self._callbacks: dict[bytes, list[Callable[[], None]]] = {}
        self._users = 0
        self._expiry: gevent.Greenlet[..., None] | None = None

    def open(self) -> None:
        """Add a user."""
        self._users += 1

    def close(self) -> None:
        """Remove a user."""
        self._users -= 1
        queue = self._queue
        if self._users or self._expiry is not None:
            return
        if queue is not None and len(queue.holders) + len(queue.waiters) >= MIN_KEPT_ENTRIES:
            self._expiry = gevent.spawn_later(KEEP_SECONDS, self._end_if_unused)
        else:
            self._end_if_unused()

    def _end_if_unused(self) -> None:
        self._expiry = None
        if not self._users:
            self._hub.unsubscribe(self, self.scope, self)
            self._on_end()

    def add_callback(self, key: bytes, callback: Callable[[], None]) -> None:
        """Call ``callback`` whenever a key may have become a holder or left the queue."""
        self._callbacks.setdefault(key, []).append(callback)

    def remove_callback(self, key: bytes, callback: Callable[[], None]) -> None:
        self._callbacks[key].remove(callback)
        if not self._callbacks[key]:
            del self._callbacks[key]

    def queue(self) -> LockQueue:
        """Return the queue, which is valid until the caller yields. Raises a NodeError."""
        while self._queue is None:
            with self._loading, suppress(Compacted):  # while it waited for a scan slot
                if self._queue is None:
                    self._load()
        return self._queue

    def _load(self) -> None:
        hub, queue, yielder = self._hub, LockQueue(self._prefix), Yielder()
        hub.unsubscribe(self, self.scope, self)
        hub.dispatch()
        revision = hub.revision
        hub.subscribe(self, self.scope, self, revision)
        missed: list[Change] = []
        self._missed = missed
        with closing(ReadContext()) as context:
            cursor = self._scan((self._prefix, prefix_end(self._prefix)), revision, context)
            records = [
                (key, record[: header_bytes(record)], None)
                for key, record in cursor.read(keys_only=True)
                if expires(record)
            ]
        records.sort(key=lambda each: unpack_header(each[1])[3])
        for _, created_together in groupby(records, lambda each: unpack_header(each[1])[3]):
            queue.apply(created_together)
            yielder.maybe_yield()
        if self._missed is missed:  # otherwise the subscription has ended meanwhile
            self._queue, self._missed = queue, None
            self._apply(queue, missed)

    def _apply(self, queue: LockQueue, changes: Sequence[Change]) -> None:
        for _, revision in groupby(changes, itemgetter(0)):
            records = ((key[len(KEY_PREFIX) :], new, old) for _, key, new, old in revision)
            self._notify(queue.apply(records))

    def _notify(self, keys: Iterable[bytes]) -> None:
        for key in keys:
            for callback in self._callbacks.get(key, ()):
                callback()

    def changes(self, changes: Sequence[Change]) -> Iterator[bytes]:
        if self._queue is not None:
            self._apply(self._queue, changes)
        elif self._missed is not None:
            self._missed += changes
        return iter(())

    def deliver(self, _payload: bytes, _revision: int) -> bool:
        return True

    def fall_behind(self, _revision: int) -> None:
        self._queue = self._missed = None
        self._notify(self._callbacks)

    def cancel(self, _error: NodeError) -> None:
        self.fall_behind(0)  # Subscribing again raises the error.
