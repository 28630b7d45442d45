"""Decides when the next round of writes, or the next question about reads, begins.

Theory of operation
===================

Clients that wait for their answers come back together. When a round is done, those it answered
write again within a moment, while others have been gathering since it began. To begin with these at
once makes two groups that take turns for ever, each paying for messages and an fsync of its own:
with 16 clients that costs a third of what a cluster can do. So the next round waits for those that
were just answered, until nearly all are back or nobody came for a while. It waits for half a round
at most: then as many would be there that have nothing to do with those answered.

Some clients do not come back, or not so soon. After a wait for nothing the next rounds begin at
once, twice as many each time; after one that was worth it, half as many the next time. So waits in
vain are few, and a client that is alone never waits.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

ENOUGH = 96  # writes: then what a round costs by itself hardly matters any more
QUIET_SECONDS = 0.001  # without a newcomer
PATIENCE_SECONDS = 0.003  # in all
MOST_ROUNDS_AT_ONCE = 256


class Gathering:
    """The ``Pace`` of one node's writes, or of its reads.

    When it has somebody wait it calls ``ask_again``, which has to have ``may_begin`` called again
    in QUIET_SECONDS, if not sooner: a call that comes too soon decides nothing.
    """

    def __init__(
        self, ask_again: Callable[[], None], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._ask_again = ask_again
        self._clock = clock
        self._expected = 0  # so many writes are worth waiting for
        self._began = 0.0
        self._patient_until = 0.0
        self._quiet_at = 0.0  # unless there are more by then than ...
        self._counted = -1  # ... there were; below 0: nobody has waited yet
        self._rounds_at_once = 0
        self._next_at_once = 1

    def round_ended(self, answered: int, waiting: int) -> None:
        """Note how many writes were just answered, and how many wait already."""
        clients = answered + waiting
        self._expected = min(clients - clients // 10, ENOUGH)
        now = self._clock()
        self._patient_until = now + min(PATIENCE_SECONDS, (now - self._began) / 2)
        self._counted = -1

    def may_begin(self, waiting: int) -> bool:
        """Whether to begin a round with as many writes as wait now."""
        if waiting < self._expected:
            if self._is_worth_waiting(waiting):
                return False
        elif self._counted >= 0:
            self._next_at_once = max(1, self._next_at_once // 2)
        self._expected = 0
        self._began = self._clock()
        return True

    def _is_worth_waiting(self, waiting: int) -> bool:
        if self._rounds_at_once:
            self._rounds_at_once -= 1
            return False
        now = self._clock()
        if self._counted < 0 and now >= self._patient_until:
            return False  # that round ended long ago
        if now >= self._patient_until or (now >= self._quiet_at and waiting == self._counted):
            self._rounds_at_once = self._next_at_once
            self._next_at_once = min(2 * self._next_at_once, MOST_ROUNDS_AT_ONCE)
            return False
        if self._counted < 0 or now >= self._quiet_at:
            self._counted = waiting
            self._quiet_at = now + QUIET_SECONDS
        self._ask_again()
        return True
