"""Turns the traces of slow requests into records, at a bounded rate."""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING

import gevent

from anchor.node.diagnostics.slow.log import SlowRequest
from anchor.security.access_policy import current_caller
from anchor.settings import MAX_KEY_BYTES

if TYPE_CHECKING:
    from anchor.node.diagnostics.slow.log import SlowLog
    from anchor.system.request_trace import Trace

MAX_PER_SECOND = 50
"""Further requests are only counted, so that recording cannot add to an overload."""

OUTLIER_FACTOR = 1.25
"""A request that is this much slower than all others of its second is recorded nevertheless."""


class SlowRecorder:
    """An :class:`anchor.system.request_trace.Recorder`. A threshold of 0 turns it off."""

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
