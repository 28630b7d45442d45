"""Finds slow client requests, and splits their time into stages.

Theory of operation
===================

A fast request pays for a few clock readings. Its time is split only if it turns out to be slow.

1. The protocol adapter notes when a request arrives, and compares the duration with the threshold
   when it ends. A request with a greenlet has a trace (:mod:`anchor.event_loop.request_trace`),
   which adds up its waits in queues, for the store and for its client.
2. A request that waits for the store (``PendingRequest``) notes when it was submitted, sent to the
   leader and decided.
3. The node keeps one record (``waits.py``) of what its oldest unapplied entry waits for.
   Entries are applied in order, so every request that has been sent waits for the same thing.
4. The recorder combines these into a ``SlowRequest``.
5. The node keeps the newest records and logs some of them.
"""

from __future__ import annotations

import logging
import math
import time
from collections import deque
from typing import TYPE_CHECKING, NamedTuple

import gevent

from anchor.conventions.points import format_time
from anchor.conventions.text import counted
from anchor.event_loop.request_trace import Stages
from anchor.fsm import prefix_end
from anchor.security.access_policy import current_caller
from anchor.settings import MAX_KEY_BYTES

if TYPE_CHECKING:
    from anchor.event_loop.request_trace import Trace
    from anchor.node.inspection import Document


_log = logging.getLogger("anchor.slow")

TOPIC = "slow"
MAX_REQUESTS = 500
MAX_KEYS_BYTES = 256 << 10  # of all retained requests
LOG_INTERVAL_SECONDS = 10.0
_LOGGED_KEY_BYTES = 200


class SlowRequest(NamedTuple):
    """One slow request. ``stages`` has the seconds of each field of ``Stages``."""

    ended_at: float  # Unix time
    api: str
    operation: str
    key: bytes
    range_end: bytes  # as in etcd's API; empty for a single key
    status: str
    failed: bool
    client: str
    user: str
    stages: tuple[float, ...]


class SlowLog:
    """The slow requests of a node.

    The first one is logged at once. After that, one line per interval names the slowest.
    """

    def __init__(
        self, threshold_seconds: float, interval_seconds: float = LOG_INTERVAL_SECONDS
    ) -> None:
        self.threshold_seconds = threshold_seconds
        self._interval_seconds = interval_seconds
        self._requests: deque[SlowRequest] = deque()
        self._keys_bytes = 0
        self._count = 0  # since the node started
        self._logged_count = 0  # of those, covered by a line
        self._is_quiet = False
        self._slowest: SlowRequest | None = None  # of the requests since the last line

    def add_slow(self, request: SlowRequest) -> None:
        """Retain a request, and log it unless a line was logged recently."""
        self._count += 1
        self._requests.append(request)
        self._keys_bytes += len(request.key) + len(request.range_end)
        while len(self._requests) > MAX_REQUESTS or self._keys_bytes > MAX_KEYS_BYTES:
            oldest = self._requests.popleft()
            self._keys_bytes -= len(oldest.key) + len(oldest.range_end)
        if self._slowest is None or sum(request.stages) > sum(self._slowest.stages):
            self._slowest = request
        if not self._is_quiet:
            self._log_slowest()

    def count_slow(self, count: int) -> None:
        """Count slow requests that have no record."""
        self._count += count

    def _log_slowest(self) -> None:
        request, self._slowest = self._slowest, None
        self._is_quiet = request is not None
        if request is None:
            return
        others, self._logged_count = self._count - self._logged_count - 1, self._count
        gevent.spawn_later(self._interval_seconds, self._log_slowest)
        stages = _stages_ms(request)
        total_ms, longest = round(sum(stages.values()), 1), max(stages, key=stages.__getitem__)
        message = f"slow request: {request.operation} took {total_ms:.0f} ms, mostly in {longest}"
        if others:
            message += f"; {counted(others, 'more was', 'more were')} slow since the last report"
        key = request.key[:_LOGGED_KEY_BYTES]
        is_prefix = request.range_end == prefix_end(request.key)
        fields = {
            "api": request.api,
            "prefix" if is_prefix else "key": key.decode(errors="backslashreplace"),
            "status": request.status,
            "client": request.client,
            "user": request.user,
            "total_ms": total_ms,
            **{f"{name}_ms": ms for name, ms in stages.items()},
        }
        _log.warning("%s", message, extra={name: v for name, v in fields.items() if v != ""})

    def report(self, parameters: Document) -> Document:
        """Return the newest requests, newest first, for the topic. Keys are hexadecimal."""
        limit = parameters.get("limit")
        newest = [*reversed(self._requests)][: limit if isinstance(limit, int) else None]
        return {
            "threshold_ms": round(self.threshold_seconds * 1000),
            "count": self._count,
            "requests": [*map(_describe, newest)],
        }


def _stages_ms(request: SlowRequest) -> dict[str, float]:
    named = zip(Stages._fields, request.stages, strict=True)
    return {name: round(max(0.0, seconds) * 1000, 1) for name, seconds in named}


def _describe(request: SlowRequest) -> Document:
    stages = _stages_ms(request)
    return {
        "time": format_time(request.ended_at, "milliseconds"),
        "api": request.api,
        "operation": request.operation,
        "key": request.key.hex(),
        "range_end": request.range_end.hex(),
        "status": request.status,
        "failed": request.failed,
        "client": request.client,
        "user": request.user,
        "total_ms": round(sum(stages.values()), 1),
        "stages_ms": stages,
    }


MAX_PER_SECOND = 50
"""Further requests are only counted, so that recording cannot add to an overload."""

OUTLIER_FACTOR = 1.25
"""A request that is this much slower than all others of its second is recorded nevertheless."""


class SlowRecorder:
    """Turns the traces of slow requests into records, at a bounded rate.

    Takes the requests that have lasted at least ``threshold_seconds``. 0 turns it off.
    """

    def __init__(self, threshold_seconds: float, log: SlowLog) -> None:
        self.threshold_seconds = threshold_seconds or math.inf
        self._log = log
        self._admitted = self._skipped = 0  # in the current second
        self._slowest_seconds = 0.0

    def admits(self, seconds: float) -> bool:
        """Count a slow request, and return whether to ``record`` it."""
        if self._admitted >= MAX_PER_SECOND and seconds < OUTLIER_FACTOR * self._slowest_seconds:
            self._skipped += 1
            return False
        if not self._admitted:
            gevent.spawn_later(1, self._end_second)
        self._admitted += 1
        self._slowest_seconds = max(self._slowest_seconds, seconds)
        return True

    def _end_second(self) -> None:
        skipped = self._skipped
        self._admitted, self._skipped, self._slowest_seconds = 0, 0, 0.0
        if skipped:
            self._log.count_slow(skipped)

    def record(  # noqa: PLR0913 - the fields of a request
        self, trace: Trace, api: str, operation: str, status: str, *, failed: bool, client: str
    ) -> None:
        """Record a request of the current caller that has just ended."""
        stages = tuple(trace.stages(time.monotonic() - trace.started_at))
        key, range_end = trace.key, trace.range_end
        if max(len(key), len(range_end)) > MAX_KEY_BYTES:  # no key is that long
            key = range_end = b""
        user = current_caller.get().name
        self._log.add_slow(
            SlowRequest(
                time.time(), api, operation, key, range_end, status, failed, client, user, stages
            )
        )
