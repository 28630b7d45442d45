"""Has a round wait until the hub has looked at everything that has arrived.

What was received and not read yet may belong to the round: to begin without it costs messages and
an fsync of its own for the rest. With 64 clients, up to a fifth more gets written this way.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from gevent import get_hub

from anchor.node.sync import Alarm

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.replica.batch_policy import Pace

PATIENCE_SECONDS = 0.003  # with a hub that is never idle


class OnceIdle:
    """A ``Pace`` that begins when another says so, and then once the hub is idle.

    ``ask_again`` has to have ``may_begin`` called soon. A single request does not wait.
    """

    def __init__(
        self,
        pace: Pace,
        ask_again: Callable[[], None],
        patience_seconds: float | None = None,
    ) -> None:
        self._pace = pace
        self._ask_again = ask_again
        self._watcher: Any = get_hub().loop.idle()
        # The loop has no time for idle watchers while every turn brings something.
        self._alarm = Alarm(patience_seconds or PATIENCE_SECONDS, self._end_wait)
        self._has_waited = False
        self.round_ended = pace.round_ended

    def may_begin(self, waiting: int) -> bool:
        """Whether to begin with as many as wait now."""
        if self._watcher.active:
            return False
        if self._has_waited:
            self._has_waited = False
            return True
        if not self._pace.may_begin(waiting):
            return False
        if waiting == 1:
            return True
        self._watcher.start(self._end_wait)
        self._alarm.set()
        return False

    def _end_wait(self) -> None:
        if self._watcher.active:  # an alarm may be left from the round before
            self._watcher.stop()
            self._has_waited = True
            self._ask_again()
