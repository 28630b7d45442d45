"""Long work in small pieces, with turns for everybody else between them.

``gevent.sleep(0)`` lets greenlets run that are ready, and looks at the sockets only after some
fifty of such turns: beside a long export a client would wait for a quarter of a second. A real
sleep has the loop look at them each time. One of a microsecond is over before the loop has asked
for how long it may wait, and costs 7 µs; ten times as long would cost a millisecond.
"""

from __future__ import annotations

import time

import gevent
from gevent.lock import BoundedSemaphore

TURN_SECONDS = 0.001
SHORTEST_SECONDS = 1e-6


def give_way() -> None:
    """Let all others have a turn, those too whose sockets have news."""
    gevent.sleep(SHORTEST_SECONDS)


_next_in_line = BoundedSemaphore()


def line_up() -> None:
    """Give way, and go on when it is one's turn among all who work long.

    If each of a hundred had one between two looks at the sockets, all others would wait for all.
    """
    with _next_in_line:
        give_way()


class Turns:
    """Shares the time of one piece of long work: call ``take_turns`` after each of its steps."""

    __slots__ = ("_ends",)

    def __init__(self) -> None:
        self._ends = time.perf_counter() + TURN_SECONDS

    def take_turns(self) -> bool:
        """Give way if this turn has lasted long enough; whether it did."""
        if time.perf_counter() < self._ends:
            return False
        line_up()
        self._ends = time.perf_counter() + TURN_SECONDS
        return True
