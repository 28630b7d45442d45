"""Counts the recent load on a node by key, prefix and client, for ``GET /top``.

A protocol adapter calls ``meter.sample(size_bytes)`` once for each request that it has served. If
that returns a weight, it works out which keys the request touched and calls ``meter.record``. Most
requests of a busy node pay only for that call.

``load_window.py`` keeps the counts, and :mod:`anchor.node.monitoring.load_report` reports them.
``python -m tests.benchmarks.load_meter`` measures the cost.

Theory of operation
===================

Sampling limits the counting to a fixed share of a node's time. While the *budget* of samples lasts,
every request is recorded with weight 1, and counts are exact. The budget refills at a constant
rate. Once it is overdrawn, the meter draws the distance to the next sample from an exponential
distribution, and each request covers a distance that grows with its size. A request of ``cost`` is
thus sampled with probability ``p = 1 - exp(-cost / interval)``, whatever came before it, so no
pattern in the traffic can hide a key, and a large response is rarely missed. A sample has the
weight ``1 / p``, which makes every sum an unbiased estimate (the Horvitz-Thompson estimator).

The interval doubles with each ``_DEBT_PER_DOUBLING`` samples of debt. It therefore settles where
samples are taken as fast as the budget refills, and needs no estimate of the request rate.

What counts
===========

Requests of every API count when they end, even if they fail. Each key of a transaction or import
counts as one request. Sessions, leases, etcd's watches and locks, and requests without valid
credentials count only for their client. Monitoring, administration and the events of a watch do not
count. The bytes of a write are its value, and those of a read are its response.

A watcher is listed while it has unsent changes, so a client that stops reading appears once its
socket buffers are full.
"""

from __future__ import annotations

import math
import random
import time
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from anchor.event_loop.request_trace import client_address
from anchor.fsm import Put, Range, Transaction, prefix_end
from anchor.fsm.transaction import FROM_KEY, common_prefix
from anchor.node.sync import Timer
from anchor.security.access_policy import current_caller

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from anchor.documents.common import Api


SAMPLES_PER_SECOND = 25
BURST_SAMPLES = 2000
_REQUEST_COST = 1024  # in bytes; it balances the estimates of requests against those of bytes
_DEBT_PER_DOUBLING = 50
_MAX_DOUBLINGS = 20
_MIN_ACCESSES, _MAX_ACCESSES = 16, 256  # recorded of a request that has more than the budget allows
_ADJUST_SECONDS = 0.1

type Sample = tuple[Client, bytes | None, bool, bool, int, float, bool]
"""The client, the fields of an ``Access``, its weight, and whether every request is recorded."""


class LoadMeter:
    """Passes samples of a node's requests to ``sink``. Nothing here blocks."""

    __slots__ = (
        "_adjust_timer",
        "_budget",
        "_clock",
        "_distance",
        "_interval",
        "_refilled_at",
        "_rng",
        "_sink",
    )

    def __init__(
        self,
        sink: Callable[[Sample], None],
        clock: Callable[[], float] = time.monotonic,
        rng: random.Random | None = None,
    ) -> None:
        self._sink = sink
        self._clock = clock
        self._rng = rng or random.Random()  # noqa: S311 - not for secrets
        self._budget = float(BURST_SAMPLES)
        self._refilled_at = clock()
        self._interval = 0.0  # the mean distance between two samples; 0 samples every request
        self._distance = 0  # to the next sample
        # Without it, the first requests after a busy period would be sampled like that period's.
        self._adjust_timer = Timer(_ADJUST_SECONDS, self._adjust)

    def sample(self, size_bytes: int) -> float:
        """Return 0, or the weight with which the caller must ``record`` a request of this size."""
        self._distance -= size_bytes + _REQUEST_COST
        if self._distance > 0:
            return 0.0
        if not self._interval:
            return 1.0
        self._draw_distance()
        return -1.0 / math.expm1(-(size_bytes + _REQUEST_COST) / self._interval)

    def record(self, weight: float, client: Client, access: Access) -> None:
        """Record a sampled request."""
        self._budget -= 1
        self._adjust()
        self._sink((client, *access, weight, weight == 1.0 and not self._interval))

    def record_many[T](
        self, weight: float, client: Client, items: Sequence[T], describe: Callable[[T], Access]
    ) -> None:
        """Record a sampled request that has one access per item, or a random part of many."""
        limit = min(max(int(self._budget), _MIN_ACCESSES), _MAX_ACCESSES)
        if len(items) > limit:
            weight *= len(items) / limit
            items = self._rng.sample(items, limit)
        for item in items:
            self.record(weight, client, describe(item))

    def _adjust(self) -> None:
        """Refill the budget, and draw the distance to the next sample.

        The distribution has no memory, so drawing again at any time causes no bias.
        """
        now = self._clock()
        refill = (now - self._refilled_at) * SAMPLES_PER_SECOND
        self._budget, self._refilled_at = min(self._budget + refill, BURST_SAMPLES), now
        if self._budget >= 0:
            self._interval, self._distance = 0.0, 0
            return
        doublings = min(-self._budget / _DEBT_PER_DOUBLING, _MAX_DOUBLINGS)
        self._interval = _REQUEST_COST * 2.0**doublings
        self._draw_distance()
        self._adjust_timer.set()

    def _draw_distance(self) -> None:
        self._distance = math.ceil(self._interval * self._rng.expovariate(1.0))


HTTP: Final = "http"
GRPC: Final = "grpc"
ETCD_JSON: Final = "etcd-json"

type Client = tuple[str, str, Api]
"""A client's address, its user name or "", and the API that it uses."""


class Access(NamedTuple):
    """A read or write of a key, or of keys with a prefix. ``key`` is None if there is neither."""

    key: bytes | None
    is_prefix: bool
    is_write: bool
    size_bytes: int


def current_client(api: Api, host: str | None = None) -> Client:
    """Return the client of the current request. On the event loop, ``host`` must be given."""
    return client_address.get() if host is None else host, current_caller.get().name, api


def range_access(key: bytes, range_end: bytes, size_bytes: int = 0, *, is_write: bool) -> Access:
    """Describe an etcd-style key or range. A range counts for the prefix that its keys share."""
    if not range_end:
        return Access(key or None, False, is_write, size_bytes)
    if range_end == FROM_KEY:
        return Access(b"", True, is_write, size_bytes)
    shared = common_prefix(key, range_end)
    longer = key[: len(shared) + 1]  # A later page of a listing still ends with its prefix.
    return Access(longer if prefix_end(longer) == range_end else shared, True, is_write, size_bytes)


def transaction_accesses(transaction: Transaction) -> Iterator[Access]:
    """Yield the accesses of the comparisons and of both branches."""
    for comparison in transaction.comparisons:
        yield range_access(comparison.key, comparison.range_end, is_write=False)
    for step in (*transaction.success, *transaction.failure):
        if isinstance(step, Transaction):
            yield from transaction_accesses(step)
        elif isinstance(step, Put):
            yield Access(step.key, False, True, len(step.value or b""))
        else:
            yield range_access(step.key, step.range_end, is_write=not isinstance(step, Range))


def once_per_key(accesses: Iterable[Access], response_bytes: int) -> list[Access]:
    """Reduce a transaction to one access per key or range, which is a write if any is.

    The reads share the size of the response equally.
    """
    by_key: dict[tuple[bytes | None, bool], Access] = {}
    for access in accesses:
        if access.is_write or access[:2] not in by_key:
            by_key[access[:2]] = access
    reads = [each for each in by_key.values() if not each.is_write]
    writes = [each for each in by_key.values() if each.is_write]
    shared = [each._replace(size_bytes=response_bytes // len(reads)) for each in reads]
    return writes + shared or [Access(None, False, False, response_bytes)]


MIN_BEHIND_SECONDS = 0.25  # Every busy stream is briefly behind.


class Position(NamedTuple):
    """A watched key or prefix, in stored form, whose changes are sent up to ``revision``."""

    stored_key: bytes
    is_prefix: bool
    revision: int


class Stream(Protocol):
    """A stream of one or more watches."""

    def position(self) -> Position | None:
        """Return the position of the watch whose changes are sent next, if there is one."""


class LaggingStreams:
    """The streams that have changes left to send, in the order in which they fell behind.

    A stream that keeps up costs nothing here.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._streams: dict[Stream, tuple[float, Client]] = {}

    def add(self, stream: Stream, api: Api) -> None:
        """Mark a stream as behind, unless it is already. Call this on the stream's greenlet."""
        if stream not in self._streams:
            self._streams[stream] = self._clock(), current_client(api)

    def discard(self, stream: Stream) -> None:
        """Mark a stream as up to date or closed."""
        self._streams.pop(stream, None)

    def slowest(self) -> list[tuple[Stream, Client, float]]:
        """Return each stream with its client and the seconds since it was up to date."""
        now = self._clock()
        return [
            (stream, client, now - since)
            for stream, (since, client) in self._streams.items()
            if now - since >= MIN_BEHIND_SECONDS
        ]
