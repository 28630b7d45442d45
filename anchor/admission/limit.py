"""Decides how many requests run at once. Time is an argument.

While the node is short of CPU time, the limit follows the number of requests that it completes in
``TARGET_SECONDS``, so each runs for about that long (Little's law). While it is idle, the running
requests wait for something else, such as a distant member, a disk or an election, and the limit
grows. A slow disk makes a node alternate between both, so recent idle time adds to the target.
"""

from __future__ import annotations

TICK_SECONDS = 0.05
MIN_RUNNING, INITIAL_RUNNING, MAX_RUNNING = 12, 128, 4096
TARGET_SECONDS = 0.2
# Each round has a fixed cost, so fewer requests than a full batch may run for longer.
FULL_BATCH, BATCH_SECONDS = 96, 0.3
_SMOOTHING = 0.25  # per tick; requests complete in rounds, which can be several ticks apart
_IDLE_MEMORY_SECONDS = 2.0  # longer than a round on a slow disk


class Limit:
    """On each tick, call ``measure``, and then one of the methods that adjust ``slots``."""

    def __init__(self) -> None:
        self.slots: float = INITIAL_RUNNING
        self.latency = TARGET_SECONDS  # from the start of a request to its end
        self._rate = self._peak_rate = INITIAL_RUNNING / TARGET_SECONDS  # completions per second
        self._idle_seconds = 0.0  # of about the last ``_IDLE_MEMORY_SECONDS``

    def measure(self, seconds: float, completed: int, total_latency: float) -> None:
        """Record the requests that have completed in the last ``seconds``."""
        self._rate = _smoothed(self._rate, completed / seconds)
        self._peak_rate = max(self._peak_rate, self._rate)
        self._idle_seconds *= 1 - TICK_SECONDS / _IDLE_MEMORY_SECONDS
        if completed:
            self.latency = _smoothed(self.latency, total_latency / completed)

    def follow_rate(self, *, has_backlog: bool) -> None:
        """Adjust the limit of a congested node."""
        # Without a backlog, a low rate only shows that few requests arrive.
        floor = MIN_RUNNING if has_backlog else min(self.slots, INITIAL_RUNNING)
        batch = min(FULL_BATCH, self._rate * BATCH_SECONDS)
        seconds = TARGET_SECONDS + 2 * self._idle_seconds * min(self.latency, 1.0)
        self._set(_smoothed(self.slots, max(floor, batch, self._rate * seconds)))

    def follow_demand(self, running: int) -> None:
        """Adjust the limit of an idle node on which no request waits."""
        self._set(_smoothed(self.slots, max(INITIAL_RUNNING, 2 * running)))

    def grow(self, waited_seconds: float, heavy_timeout: float | None) -> None:
        """Raise the limit of an idle node, given its oldest waiting request.

        ``heavy_timeout`` is that request's timeout if its flow is heavy. Such requests never run
        out, so they must not run for more than a third of it.
        """
        if heavy_timeout is not None and self.slots > self._peak_rate * heavy_timeout / 3:
            self._set(self.slots + 1)
            return
        self._idle_seconds += TICK_SECONDS
        if heavy_timeout is None and waited_seconds < TARGET_SECONDS:
            self._set(2 * self.slots)
        else:  # Of a backlog, start only what the node could have served in its idle time.
            self._set(self.slots + self._peak_rate * TICK_SECONDS)

    def _set(self, slots: float) -> None:
        self.slots = min(max(slots, MIN_RUNNING), MAX_RUNNING)


def _smoothed(old: float, new: float) -> float:
    return old + _SMOOTHING * (new - old)
