"""Schedules: the instants at which a job is due, in milliseconds since the Unix epoch.

They depend on neither the host nor the time at which a process starts, so all processes agree.

When a zone's offset changes, a cron schedule follows cron(8). A fixed-time job runs at the first
occurrence of a repeated time, and once at the end of a gap for all the times in it. Any other job
runs whenever the local clock shows a matching time.
"""

from __future__ import annotations

import math
import re
from bisect import bisect_left
from dataclasses import dataclass
from datetime import UTC, date, timedelta, tzinfo
from functools import partial
from typing import TypeAlias

from anchor.client.ticks.cron import Expression, parse_expression
from anchor.client.ticks.zones import find_zone, offset_ms

_MINUTE_MS = 60_000
_DAY_MS = 86_400_000
_EPOCH_DAY = date(1970, 1, 1).toordinal()
_MAX_INTERVAL_DAYS = 3660
_SEARCH_DAYS = 41 * 366  # February 29 falls on a given weekday at least every 40 years
_UNIT_SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86_400}
_DURATION_PART = r"([0-9]{1,9}(?:\.[0-9]{1,9})?)(ms|s|m|h|d)"


@dataclass(frozen=True, slots=True)
class Interval:
    """The multiples of a period."""

    period_ms: int
    zone: tzinfo = UTC  # only for showing the times

    def __str__(self) -> str:
        return f"@every {self.period_ms / 1000:.12g}s"

    def latest(self, time_ms: int) -> int:
        """Return the last scheduled time at or before an instant."""
        return time_ms - time_ms % self.period_ms

    def after(self, time_ms: int) -> int:
        """Return the first scheduled time after an instant."""
        return self.latest(time_ms) + self.period_ms


@dataclass(frozen=True, slots=True)
class Cron:
    """The times of a cron expression in a zone. Its methods raise ValueError if there are none."""

    expression: Expression
    zone: tzinfo

    def __str__(self) -> str:
        return f"{self.expression.text} in {self.zone}"

    def latest(self, time_ms: int) -> int:
        """Return the last scheduled time at or before an instant."""
        return self._nearest(time_ms, -1)

    def after(self, time_ms: int) -> int:
        """Return the first scheduled time after an instant."""
        return self._nearest(time_ms + 1, 1)

    def _nearest(self, time_ms: int, direction: int) -> int:
        """Return the nearest scheduled time at or beyond an instant, forwards (1) or backwards."""
        first_day = (time_ms + offset_ms(time_ms, self.zone)) // _DAY_MS - direction
        for day in range(first_day, first_day + direction * _SEARCH_DAYS, direction):
            if distances := self._distances(day, time_ms, direction):
                # Local days overlap if the clock is set back across midnight.
                distances += self._distances(day + direction, time_ms, direction)
                return time_ms + direction * min(distances)
        raise ValueError(
            f"the schedule {str(self)!r} never fires; check that its day-of-month exists in its "
            "month, and that the clock does not skip its hour"
        )

    def _distances(self, day: int, time_ms: int, direction: int) -> list[int]:
        distances = (direction * (each - time_ms) for each in self._times_on(day))
        return [distance for distance in distances if distance >= 0]

    def _times_on(self, day: int) -> list[int]:
        """Return the scheduled times of a local day, which is counted from the epoch."""
        if not self.expression.matches(date.fromordinal(_EPOCH_DAY + day)):
            return []
        midnight = day * _DAY_MS
        local_times = [midnight + _MINUTE_MS * each for each in self.expression.minutes_of_day]
        # No zone changes its offset twice within three days.
        around = range(midnight - _DAY_MS, midnight + 2 * _DAY_MS)
        offset = partial(offset_ms, zone=self.zone)
        old, new = offset(around[0]), offset(around[-1])
        if old == new:
            return [local - old for local in local_times]
        change = around[bisect_left(around, 1, key=lambda each: offset(each) != old)]
        before = [local - old for local in local_times if local - old < change]
        if self.expression.is_fixed_time:
            return before + [max(local - new, change) for local in local_times[len(before) :]]
        return before + [local - new for local in local_times if local - new >= change]


Schedule: TypeAlias = Interval | Cron


def make_schedule(every: object, cron: object, timezone: object) -> Schedule:
    """Return the schedule for the arguments of ``Client.ticks``. Raises TypeError or ValueError."""
    if (every is None) == (cron is None):
        raise TypeError("pass either every (seconds or a timedelta) or cron (an expression)")
    if isinstance(every, str):
        raise TypeError(
            f"every must be seconds or a timedelta, not {every!r}; pass an expression as cron="
        )
    if every is not None:
        return _interval(seconds_of("every", every), timezone)
    if not isinstance(cron, str):
        raise TypeError(f"cron must be a str such as '*/5 * * * *', not {type(cron).__name__}")
    if not cron.lstrip().lower().startswith("@every"):
        return Cron(parse_expression(cron), find_zone(timezone))
    duration = cron.strip().lower().removeprefix("@every").lstrip()
    if not re.fullmatch(f"(?:{_DURATION_PART})+", duration):
        raise ValueError(f"{cron!r} needs a duration with a unit, such as 30s, 90m or 1h30m")
    parts = re.findall(_DURATION_PART, duration)
    return _interval(sum(float(count) * _UNIT_SECONDS[unit] for count, unit in parts), timezone)


def _interval(seconds: float, timezone: object) -> Interval:
    if timezone is not None:
        raise ValueError(
            "an interval has no time zone; for a local time of day, use a cron expression"
        )
    if not 0.001 <= seconds <= _MAX_INTERVAL_DAYS * 86_400:
        limits = f"from 1 ms to {_MAX_INTERVAL_DAYS} days"
        raise ValueError(f"the interval must be {limits}, not {seconds:g} s")
    return Interval(round(1000 * seconds))


def seconds_of(name: str, duration: object) -> float:
    """Return the seconds of the argument ``name``. Raises TypeError or ValueError."""
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    if isinstance(duration, bool) or not isinstance(duration, int | float):
        raise TypeError(f"{name} must be seconds or a timedelta, not {type(duration).__name__}")
    if math.isnan(duration):
        raise ValueError(f"{name} must be a number of seconds, not nan")
    return duration
