"""Maps times to positions in a history whose wall clock may have jumped.

Each change has the time on its leader's wall clock. That clock may be wrong, may be corrected,
and differs between leaders. Forcing the times to increase would let one clock that is years ahead
pin all later times. Instead only small backward steps are clamped, and any other jump starts a
new *run*. Times never decrease within a run, so a run can be searched by bisection.

Times are Unix times in microseconds, because a client can write, read its clock and write again
within one millisecond. Neither the order of changes nor expiry depends on them.

A time that the clock showed twice means the later occurrence, and a time that it skipped means the
state before the jump. Only a revision reaches the other states.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence


MAX_CLAMPED_US = 1_000_000
"""Time stands still during a backward step of at most this size, such as between two leaders."""

MAX_ADVANCE_US = 5_000_000
"""A wall clock that gains more on the state machine's clock has jumped.

That clock stops while there is no leader, so an outage starts a new run too.
"""


class Run(NamedTuple):
    """The times of the first and the last change between two jumps of the clock."""

    first_us: int
    last_us: int


def to_ms(time_us: int) -> int:
    """Round a time up to milliseconds, so that the state at that time includes its change."""
    return -(-time_us // 1000)


def next_time(last_us: int, wall_us: int, elapsed_ms: int) -> tuple[int, bool]:
    """Return the time of a change, and whether it starts a new run.

    ``last_us`` is the time of the previous change and ``wall_us`` the entry's stamp; either is 0 if
    unknown. ``elapsed_ms`` have passed between the two on the state machine's clock.
    """
    if wall_us >= last_us:
        return wall_us, wall_us - last_us > elapsed_ms * 1000 + MAX_ADVANCE_US
    if not wall_us or last_us - wall_us <= MAX_CLAMPED_US:
        return last_us, False
    return wall_us, True


def oldest_time(runs: Sequence[Run]) -> int:
    """Return when the history begins, ignoring first runs whose clock was ahead of the newest."""
    return next(run.first_us for run in runs if run.first_us <= runs[-1].first_us)


def find_run(runs: Sequence[Run], time_us: int, now_us: int = 0) -> int | None:
    """Return the position of the run that a time belongs to, or None if it is too old.

    ``runs`` are in the order of the log. The last one lasts until ``now_us``, the present on its
    clock. A time belongs to the newest run that covers it, or else to the run that ended last
    before it. A time after all runs belongs to the newest.
    """
    newest, ended = len(runs) - 1, None
    is_after_all = True
    for position in range(newest, -1, -1):
        first_us, last_us = runs[position]
        if time_us < first_us:
            is_after_all = False
        elif time_us <= last_us or (position == newest and time_us <= now_us):
            return position
        elif ended is None or last_us > runs[ended].last_us:
            ended = position
    if ended is None or time_us < oldest_time(runs):
        return None
    return newest if is_after_all else ended
