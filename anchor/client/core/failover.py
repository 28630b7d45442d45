"""Decides whether a silent call or stream moves to another node.

Silence alone proves little: an election or overload delays every node, and moving would only add to
the load. So a client moves only if its own node fails ``/readyz`` and another node passes it. After
a timeout, the other node gets half as long, so that equally slow nodes keep their clients.

All calls and streams of a client share one check of each node.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from anchor.client.clock import clock

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from anchor.client.http.endpoints import Endpoints

CHECK_SECONDS = 1.0
"""The timeout for the client's own node."""

# How long the result of a check is used.
CALL_RESULT_SECONDS = 0.5
STREAM_RESULT_SECONDS = 2.5

MAX_PAUSE_SECONDS = 4.0
"""While no node is ready, the pause between checks doubles up to this, to spare the cluster."""

_ROUND_TRIPS = 5  # to connect with TLS, identify a member and check it


class Failover:
    """Checks nodes with ``is_ready(endpoint, timeout)``, which returns None if it cannot tell.

    It needs no lock, because a race between threads only repeats a check.
    """

    def __init__(
        self, endpoints: Endpoints, is_ready: Callable[[str, float], Awaitable[bool | None]]
    ) -> None:
        self._endpoints = endpoints
        self._is_ready = is_ready
        self._results: dict[str, tuple[float, bool]] = {}  # when a check ended, and its result
        self._paused_until = -math.inf
        self._pause_seconds = 0.0

    async def should_leave(
        self, endpoint: str, max_age_seconds: float, deadline: float = math.inf
    ) -> bool:
        """Return whether another node serves in place of this one. Later calls then start there."""
        checked_at, result = self._results.get(endpoint, (-math.inf, False))
        if clock() < checked_at + max_age_seconds:
            return result
        if not self._paused_until <= clock() < deadline or len(self._endpoints.all()) == 1:
            return False
        began, result = clock(), False
        self._results[endpoint] = began + 3 * CHECK_SECONDS, False  # Others skip their check.
        is_failing = False
        try:
            is_ready = await self._is_ready(endpoint, min(CHECK_SECONDS, deadline - began))
            if is_failing := is_ready is False and clock() < deadline:
                seconds = _search_seconds(clock() - began)
                result = await self._move(endpoint, min(deadline, clock() + seconds))
        finally:
            is_settled = result or not is_failing  # Otherwise only the pause delays the next check.
            self._results[endpoint] = clock() if is_settled else -math.inf, result
        return result

    async def _move(self, endpoint: str, deadline: float) -> bool:
        """Prefer the first other node that is ready, and return whether there is one."""
        tried = {endpoint}
        while (now := clock()) < deadline and (other := self._endpoints.next(tried)):
            if await self._is_ready(other, deadline - now):
                self._endpoints.record_failure(endpoint, now)
                self._endpoints.record_success(other, now)
                self._results.pop(other, None)
                return True
            self._endpoints.record_failure(other, now)
            tried.add(other)
        is_same_outage = now < self._paused_until + MAX_PAUSE_SECONDS
        seconds = 2 * self._pause_seconds if is_same_outage else CALL_RESULT_SECONDS
        self._pause_seconds = min(seconds, MAX_PAUSE_SECONDS)
        self._paused_until = now + self._pause_seconds
        return False


def _search_seconds(check_seconds: float) -> float:
    """Return the time for the other nodes. A distant client has seen its latency in the check."""
    round_trip_seconds = check_seconds if check_seconds < CHECK_SECONDS / 2 else 0.0
    return max(CHECK_SECONDS / 2, _ROUND_TRIPS * round_trip_seconds)
