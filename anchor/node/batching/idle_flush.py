"""Delays a round until the event loop has read everything that has arrived.

Requests that are still in socket buffers would otherwise need a round, and an fsync, of their own.
With 64 clients this raises write throughput by up to 20%.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from gevent import get_hub

from anchor.node.sync import Timer

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.replica.batch_policy import BatchPolicy

MAX_WAIT_SECONDS = 0.003  # the longest wait for an event loop that is never idle


class IdleFlushPolicy:
    """A batch policy that waits for another policy, and then for the event loop to be idle.

    ``recheck`` must arrange for ``may_begin`` to be called soon. A single request never waits.
    """

    def __init__(
        self,
        policy: BatchPolicy,
        recheck: Callable[[], None],
        max_wait_seconds: float | None = None,
    ) -> None:
        self._policy = policy
        self._recheck = recheck
        self._watcher: Any = get_hub().loop.idle()
        # The loop runs no idle watchers while every iteration has events.
        self._timer = Timer(max_wait_seconds or MAX_WAIT_SECONDS, self._end_wait)
        self._has_waited = False
        self.round_ended = policy.round_ended

    def may_begin(self, waiting: int) -> bool:
        """Whether to start a round with this many waiting requests."""
        if self._watcher.active:
            return False
        if self._has_waited:
            self._has_waited = False
            return True
        if not self._policy.may_begin(waiting):
            return False
        if waiting == 1:
            return True
        self._watcher.start(self._end_wait)
        self._timer.set()
        return False

    def _end_wait(self) -> None:
        if self._watcher.active:  # the timer may be left over from the previous round
            self._watcher.stop()
            self._has_waited = True
            self._recheck()
