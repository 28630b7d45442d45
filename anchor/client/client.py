"""The blocking ``Client``, for threads and greenlets."""

from __future__ import annotations

import functools
import math
import time
from functools import partial
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, Self, TypeAlias, TypeVar

from anchor.client.config.blocking import Config
from anchor.client.connections import ConnectionPool
from anchor.client.core.credentials import find_credentials
from anchor.client.core.lock_protocol import TTL_SECONDS as LOCK_TTL_SECONDS
from anchor.client.core.operations import TIMEOUT_SECONDS, Operations
from anchor.client.endpoints import parse_endpoints
from anchor.client.history.blocking import History
from anchor.client.history.queries import diff_reader, log_reader, selection
from anchor.client.items.blocking import Items
from anchor.client.lock import Election, Lock
from anchor.client.sync_io import as_async_sleep, connect, connect_async, run_sync
from anchor.client.ticks.blocking import Ticks
from anchor.client.ticks.protocol import GRACE_SECONDS, TickProtocol
from anchor.client.ticks.schedule import make_schedule
from anchor.client.watch import Watch

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Iterable
    from datetime import timedelta, tzinfo

    from anchor.client.config.snapshot import ConfigUpdate, K
    from anchor.client.core.credentials import StrPath
    from anchor.client.errors import ClientError
    from anchor.client.history.changes import Difference, HistoryChange
    from anchor.client.history.points import PointLike

P = ParamSpec("P")
T = TypeVar("T")

_Operations: TypeAlias = Operations[Watch]


def _sleep(seconds: float) -> None:
    time.sleep(seconds)  # looked up at call time, in case gevent patched it


def _delegated(
    method: Callable[Concatenate[_Operations, P], T],
) -> Callable[Concatenate[Client, P], T]:
    """Turn a method of ``Operations`` into a ``Client`` method with the same signature."""

    @functools.wraps(method)
    def call(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return method(client._operations, *args, **kwargs)  # noqa: SLF001 - becomes a method of Client

    return call


def _blocking(
    method: Callable[Concatenate[_Operations, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Client, P], T]:
    """Turn a coroutine method of ``Operations`` into a blocking ``Client`` method."""

    @functools.wraps(method)
    def call(client: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return run_sync(method(client._operations, *args, **kwargs))  # noqa: SLF001 - becomes a method of Client

    return call


class Client:
    """A client that uses any node of a cluster. :mod:`anchor.client` lists its guarantees.

    ``endpoints`` are HTTP addresses: ``"host1:8001,host2:8001"`` or an iterable. ``timeout`` limits
    a whole call, including retries, in seconds. ``patience`` is a shorter limit that applies while
    no endpoint accepts a connection. ``sessions=False`` suits a program that writes once and exits,
    because it opens no session. Tests can replace ``sleep``.

    ``ca`` is the CA certificate file for verifying nodes. The client authenticates with ``token``,
    ``token_file``, or a client certificate in ``cert`` and ``key``. See
    :mod:`anchor.client.core.credentials` for the defaults.
    """

    def __init__(  # noqa: PLR0913 - the client's options
        self,
        endpoints: str | Iterable[str],
        *,
        timeout: float = TIMEOUT_SECONDS,
        patience: float = math.inf,
        sessions: bool = True,
        sleep: Callable[[float], None] = _sleep,
        ca: StrPath | None = None,
        cert: StrPath | None = None,
        key: StrPath | None = None,
        token: str | None = None,
        token_file: StrPath | None = None,
    ) -> None:
        options = {"ca": ca, "cert": cert, "key": key, "token": token, "token_file": token_file}
        resolved, credentials = find_credentials(parse_endpoints(endpoints), options)
        self._credentials = credentials
        self.connect = partial(connect, credentials=credentials)
        self._operations = Operations(
            resolved,
            timeout=timeout,
            patience=patience,
            sessions=sessions,
            sleep=as_async_sleep(sleep),
            connections=ConnectionPool(partial(connect_async, credentials=credentials)),
            credentials=credentials,
            make_watch=Watch,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def endpoints(self) -> tuple[str, ...]:
        """The endpoints passed to the constructor."""
        return self._operations.endpoints

    @property
    def timeout(self) -> float:
        """The default timeout of a call, in seconds."""
        return self._operations.timeout

    @timeout.setter
    def timeout(self, seconds: float) -> None:
        self._operations.timeout = seconds

    @property
    def patience(self) -> float:
        """The timeout that applies while no endpoint accepts a connection, in seconds."""
        return self._operations.patience

    @patience.setter
    def patience(self, seconds: float) -> None:
        self._operations.patience = seconds

    def items(
        self,
        prefix: str | bytes = b"",
        *,
        consistency: str | None = None,
        revision: int | None = None,
        at: PointLike | None = None,
        timeout: float | None = None,
    ) -> Items:
        """Return an iterator over the entries below a prefix, in key order and at one revision.

        That is the current one, ``revision`` or that of the point ``at``; see ``Items.revision``.
        Entries are read in pages, the first one by this call; ``timeout`` applies to each page.
        """
        return Items(self._operations.item_reader(prefix, revision, consistency, timeout, at))

    def log(  # noqa: PLR0913 - the query's options
        self,
        prefix: str | bytes = b"",
        *,
        key: str | bytes | None = None,
        since: PointLike | None = None,
        until: PointLike | None = None,
        limit: int | None = None,
        values: bool = False,
        readable: bool = False,
        consistency: str | None = None,
        timeout: float | None = None,
    ) -> History[HistoryChange]:
        """Return an iterator over the changes to a prefix, or to one ``key``, oldest first.

        It yields the retained changes after the point ``since``, up to and including ``until``, or
        the newest ``limit`` of those. ``values`` adds each key's new and previous entry.
        ``readable`` omits the keys that the user may not read, instead of raising Refused. Changes
        are read in pages, the first one by this call; ``timeout`` applies to each page.
        """
        call, keys = (
            self._operations.page_reads(consistency, timeout),
            selection(prefix, key, readable=readable),
        )
        return History(log_reader(call, keys, since, until, limit, values=values))

    def diff(  # noqa: PLR0913 - the query's options
        self,
        prefix: str | bytes = b"",
        *,
        key: str | bytes | None = None,
        from_: PointLike,
        to: PointLike | None = None,
        readable: bool = False,
        consistency: str | None = None,
        timeout: float | None = None,
    ) -> History[Difference]:
        """Return an iterator over the keys that differ between two points, in key order.

        ``to`` is the present by default. The other arguments are those of ``log``.
        """
        call, keys = (
            self._operations.page_reads(consistency, timeout),
            selection(prefix, key, readable=readable),
        )
        return History(diff_reader(call, keys, from_, to))

    def lock(
        self,
        name: str | bytes,
        *,
        wait: float | None = None,
        ttl: float = LOCK_TTL_SECONDS,
        value: str | bytes | None = None,
        on_lost: Callable[[], None] | None = None,
    ) -> Lock:
        """Return a lock, to be acquired with ``with`` or ``acquire``.

        Acquiring raises Locked after ``wait`` seconds; by default it waits indefinitely. If the
        holder dies, the lock is released after ``ttl`` seconds. ``value`` identifies the holder to
        other clients. ``on_lost`` is called from a background thread if the lock is lost.
        """
        return Lock(self._operations.holding(name, value, ttl), wait, on_lost)

    def semaphore(  # noqa: PLR0913 - the lock's options
        self,
        name: str | bytes,
        limit: int,
        *,
        wait: float | None = None,
        ttl: float = LOCK_TTL_SECONDS,
        value: str | bytes | None = None,
        on_lost: Callable[[], None] | None = None,
    ) -> Lock:
        """Return a lock that up to ``limit`` clients can hold at once, granted in arrival order.

        The result stands for one holder, so each thread needs its own. If the contenders for a name
        give different limits, no holder's limit is exceeded; ``lock`` has a limit of 1. The other
        arguments are those of ``lock``.
        """
        return Lock(self._operations.holding(name, value, ttl, limit), wait, on_lost)

    def config(
        self,
        prefix: K,
        *,
        on_change: Callable[[ConfigUpdate[K]], object] | None = None,
        on_error: Callable[[ClientError], object] | None = None,
    ) -> Config[K]:
        """Load the keys below a prefix into a read-only mapping that keeps itself current.

        Its keys lack the prefix, and its values are bytes. ``on_change`` is called after later
        changes, and ``on_error`` when updates are interrupted, both from a background thread.
        Raises ClientError if the keys cannot be loaded.
        """
        return Config(self._operations, self._credentials, prefix, on_change, on_error)

    def election(self, name: str | bytes, *, ttl: float = LOCK_TTL_SECONDS) -> Election:
        """Return an election. The winner leads until it resigns or is dead for ``ttl`` seconds."""
        return Election(self._operations, name, ttl)

    def ticks(
        self,
        name: str | bytes,
        every: float | timedelta | None = None,
        *,
        cron: str | None = None,
        timezone: str | tzinfo | None = None,
        grace: float | timedelta = GRACE_SECONDS,
    ) -> Ticks:
        """Return an iterator over scheduled times. Each goes to at most one user of ``name``.

        The times are the multiples of ``every`` (seconds) since the Unix epoch, or those of the
        ``cron`` expression in ``timezone`` (by default UTC). Of the times that no process was
        waiting for, only the latest is delivered, and at most ``grace`` seconds late. The iterator
        waits out outages, logs to ``anchor.client.ticks``, and raises only permanent errors.
        """
        schedule = make_schedule(every, cron, timezone)
        return Ticks(TickProtocol(self._operations, name, schedule, grace))

    close = _blocking(_Operations.close)

    get = _blocking(_Operations.get)
    entry = _blocking(_Operations.entry)
    keys = _blocking(_Operations.keys)
    revision_at = _blocking(_Operations.revision_at)
    put = _blocking(_Operations.put)
    put_if = _blocking(_Operations.put_if)
    delete = _blocking(_Operations.delete)
    delete_if = _blocking(_Operations.delete_if)
    delete_prefix = _blocking(_Operations.delete_prefix)
    txn = _blocking(_Operations.txn)
    txn_json = _blocking(_Operations.txn_json)
    watch = _delegated(_Operations.watch)
    load = _blocking(_Operations.load)

    status = _blocking(_Operations.status)
    see_that_it_works = _blocking(_Operations.see_that_it_works)
    why_not_ready = _blocking(_Operations.why_not_ready)
    events = _blocking(_Operations.events)
    members = _blocking(_Operations.members)
    join = _blocking(_Operations.join)
    remove = _blocking(_Operations.remove)
    promote = _blocking(_Operations.promote)
    replace_members = _blocking(_Operations.replace_members)
    leader = _blocking(_Operations.leader)
    transfer_leadership = _blocking(_Operations.transfer_leadership)
    administer = _blocking(_Operations.administer)

    _call = _blocking(_Operations._call)  # noqa: SLF001 - lets subclasses send other requests
    _send_once = _blocking(_Operations._send_once)  # noqa: SLF001 - for the diagnostics
