"""The calls that return an iterator, a lock or an election, of the calling client's own type."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.client.core.operations import Operations
from anchor.client.history.reader import diff_reader, log_reader, selection
from anchor.client.ticks.protocol import TickProtocol
from anchor.client.ticks.schedule import make_schedule
from anchor.conventions.defaults import LOCK_TTL_SECONDS, TICK_GRACE_SECONDS

if TYPE_CHECKING:
    from collections.abc import Callable
    from datetime import timedelta, tzinfo

    from anchor.client.core.items import ItemReader
    from anchor.client.core.lock_protocol import LockProtocol
    from anchor.client.history.points import PointLike
    from anchor.client.history.reader import DiffReader, LogReader


class Factories[WatchT, ItemsT, LogT, DiffT, LockT, ElectionT, TicksT](Operations[WatchT]):
    """Adds these calls to ``Operations``. Each client's subclass names the classes to create.

    The docstrings describe the blocking client; :mod:`anchor.client.aio` lists the differences.
    """

    _make_items: Callable[[ItemReader], ItemsT]
    _make_log: Callable[[LogReader], LogT]
    _make_diff: Callable[[DiffReader], DiffT]
    _make_lock: Callable[[LockProtocol, float | None, Callable[[], object] | None, bool], LockT]
    _make_election: Callable[[Operations[Any], str | bytes, float], ElectionT]
    _make_ticks: Callable[[TickProtocol], TicksT]

    def items(
        self,
        prefix: str | bytes = b"",
        *,
        consistency: str | None = None,
        revision: int | None = None,
        at: PointLike | None = None,
        timeout: float | None = None,
    ) -> ItemsT:
        """Return an iterator over the entries below a prefix, in key order and at one revision.

        That is the current one, ``revision`` or that of the point ``at``; see ``Items.revision``.
        Entries are read in pages, the first one by this call; ``timeout`` applies to each page.
        """
        return self._make_items(self.item_reader(prefix, revision, consistency, timeout, at))

    def log(  # noqa: PLR0913 - the query's options
        self,
        prefix: str | bytes = b"",
        *,
        key: str | bytes | None = None,
        since: PointLike | None = None,
        until: PointLike | None = None,
        limit: int | None = None,
        values: bool = False,
        expiring: bool = True,
        readable: bool = False,
        consistency: str | None = None,
        timeout: float | None = None,
    ) -> LogT:
        """Return an iterator over the changes to a prefix, or to one ``key``, oldest first.

        It yields the retained changes after the point ``since``, up to and including ``until``, or
        the newest ``limit`` of those. ``values`` adds each key's new and previous entry.
        ``readable`` omits the keys that the user may not read, instead of raising Refused.
        ``expiring=False`` omits the keys with a TTL or lease. Changes are read in pages, the first
        one by this call; ``timeout`` applies to each page.
        """
        call = self.page_reads(consistency, timeout)
        keys = selection(prefix, key, readable=readable, expiring=expiring)
        return self._make_log(log_reader(call, keys, since, until, limit, values=values))

    def diff(  # noqa: PLR0913 - the query's options
        self,
        prefix: str | bytes = b"",
        *,
        key: str | bytes | None = None,
        from_: PointLike,
        to: PointLike | None = None,
        expiring: bool = True,
        readable: bool = False,
        consistency: str | None = None,
        timeout: float | None = None,
    ) -> DiffT:
        """Return an iterator over the keys that differ between two points, in key order.

        ``to`` is the present by default. The other arguments are those of ``log``.
        """
        call = self.page_reads(consistency, timeout)
        keys = selection(prefix, key, readable=readable, expiring=expiring)
        return self._make_diff(diff_reader(call, keys, from_, to))

    def lock(  # noqa: PLR0913 - the lock's options
        self,
        name: str | bytes,
        *,
        wait: float | None = None,
        ttl: float = LOCK_TTL_SECONDS,
        value: str | bytes | None = None,
        on_lost: Callable[[], object] | None = None,
        cancel: bool = False,
    ) -> LockT:
        """Return a lock, to be acquired with ``with`` or ``acquire``.

        Acquiring raises Locked after ``wait`` seconds, or at once with False. With None or True it
        waits indefinitely. If the holder dies, the lock is released after ``ttl`` seconds.
        ``value`` identifies the holder to other clients. ``on_lost`` is called without arguments if
        the lock is lost; the blocking client calls it from a background thread. With asyncio,
        ``cancel=True`` cancels the ``async with`` block at the loss, which then raises LockLost.
        """
        return self._make_lock(self.lock_protocol(name, value, ttl), wait, on_lost, cancel)

    def semaphore(  # noqa: PLR0913 - the lock's options
        self,
        name: str | bytes,
        limit: int,
        *,
        wait: float | None = None,
        ttl: float = LOCK_TTL_SECONDS,
        value: str | bytes | None = None,
        on_lost: Callable[[], object] | None = None,
        cancel: bool = False,
    ) -> LockT:
        """Return a lock that up to ``limit`` clients can hold at once, granted in arrival order.

        The result stands for one holder, so each thread needs its own. If the contenders for a name
        give different limits, no holder's limit is exceeded; ``lock`` has a limit of 1. The other
        arguments are those of ``lock``.
        """
        return self._make_lock(self.lock_protocol(name, value, ttl, limit), wait, on_lost, cancel)

    def election(self, name: str | bytes, *, ttl: float = LOCK_TTL_SECONDS) -> ElectionT:
        """Return an election. The winner leads until it resigns or is dead for ``ttl`` seconds."""
        return self._make_election(self, name, ttl)

    def ticks(
        self,
        name: str | bytes,
        every: float | timedelta | None = None,
        *,
        cron: str | None = None,
        timezone: str | tzinfo | None = None,
        grace: float | timedelta = TICK_GRACE_SECONDS,
    ) -> TicksT:
        """Return an iterator over scheduled times. Each goes to at most one user of ``name``.

        The times are the multiples of ``every`` (seconds) since the Unix epoch, or those of the
        ``cron`` expression in ``timezone`` (by default UTC). Of the times that no process was
        waiting for, only the latest is delivered, and at most ``grace`` seconds late. The iterator
        waits out outages, logs to ``anchor.client.ticks``, and raises only permanent errors.
        """
        schedule = make_schedule(every, cron, timezone)
        return self._make_ticks(TickProtocol(self, name, schedule, grace))
