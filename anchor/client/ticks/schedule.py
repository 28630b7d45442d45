"""Schedules: the instants at which a job is due, in milliseconds since the Unix epoch.

They depend on neither the host nor the time at which a process starts, so all processes agree.

When a zone's offset changes, a cron schedule follows cron(8). A fixed-time job runs at the first
occurrence of a repeated time, and once at the end of a gap for all the times in it. Any other job
runs whenever the local clock shows a matching time.
"""

from __future__ import annotations

import math
import re
import sys
from bisect import bisect_left
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from functools import partial
from itertools import pairwise
from typing import NamedTuple

from anchor.conventions.durations import parse_milliseconds

_MINUTE_MS = 60_000
_DAY_MS = 86_400_000
_EPOCH_DAY = date(1970, 1, 1).toordinal()
_MAX_INTERVAL_DAYS = 3660
_SEARCH_DAYS = 41 * 366  # February 29 falls on a given weekday at least every 40 years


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

    def max_interval_ms(self, _time_ms: int) -> int:
        """Return the period."""
        return self.period_ms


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

    def max_interval_ms(self, time_ms: int) -> int:
        """Return a bound for the time between two runs, in the eight years after an instant."""
        today, minutes = _EPOCH_DAY + time_ms // _DAY_MS, self.expression.minutes_of_day
        coming = range(today, today + 8 * 366)
        days = [day for day in coming if self.expression.matches(date.fromordinal(day))]
        most_days = max((b - a for a, b in pairwise(days)), default=_SEARCH_DAYS)
        gaps = (b - a for a, b in pairwise([*minutes, minutes[0] + 24 * 60 * most_days]))
        return (max(gaps) + 60) * _MINUTE_MS  # Daylight saving time may add an hour.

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


type Schedule = Interval | Cron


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
    if (period_ms := parse_milliseconds(duration)) is None:
        raise ValueError(f"{cron!r} needs a duration with a unit, such as 30s, 90m or 1h30m")
    return _interval(float(period_ms) / 1000, timezone)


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


# The macros and the five fields of a cron expression follow crontab(5).
_MACROS = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_MONTHS = (
    "january", "february", "march", "april", "may", "june", "july", "august", "september",
    "october", "november", "december",
)  # fmt: skip
_WEEKDAYS = ("sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday")
_ITEM = re.compile(r"(?:\*|(\w+)(?:-(\w+))?)(?:/([0-9]{1,9}))?", re.ASCII)


class _Field(NamedTuple):
    name: str
    low: int
    high: int
    names: tuple[str, ...] = ()  # of the values from ``low`` on

    def parse(self, text: str) -> frozenset[int]:
        try:
            return frozenset(value for item in text.split(",") for value in self._values(item))
        except ValueError as error:
            raise ValueError(f"the {self.name} field {text!r} is invalid: {error}") from None

    def _values(self, item: str) -> range:
        match = _ITEM.fullmatch(item.lower())
        if match is None:
            raise ValueError("expected *, a value, a range (1-5), a step (*/2) or a list of these")
        start, end, step = match.groups()
        first, last = self.low, self.high
        if start is not None:
            first = self._value(start)
            if end is not None or step is None:
                last = self._value(end or start)
        if self.names is _WEEKDAYS and last == 0 < first:  # as in fri-sun
            last = 7
        if first > last:
            parts = f"{first}-{self.high},{self.low}-{last}"
            raise ValueError(f"the range {item} runs backwards; write it as {parts}")
        count = self.high - self.low + 1
        if not 1 <= int(step or 1) <= count:
            raise ValueError(f"a step must be from 1 to {count}")
        return range(first, last + 1, int(step or 1))

    def _value(self, text: str) -> int:
        for value, name in enumerate(self.names, self.low):
            if text in {name, name[:3]}:
                return value
        if text.isdigit() and self.low <= int(text) <= self.high:
            return int(text)
        names = f" or a name such as {self.names[1][:3]}" if self.names else ""
        raise ValueError(f"{text} is not a number from {self.low} to {self.high}{names}")


_FIELDS = (
    _Field("minute", 0, 59),
    _Field("hour", 0, 23),
    _Field("day-of-month", 1, 31),
    _Field("month", 1, 12, _MONTHS),
    _Field("day-of-week", 0, 7, _WEEKDAYS),
)


@dataclass(frozen=True, slots=True)
class Expression:
    """The local dates and times that a cron expression selects."""

    text: str
    minutes_of_day: tuple[int, ...]
    days: frozenset[int]
    months: frozenset[int]
    weekdays: frozenset[int]  # 0 is Sunday
    needs_both_days: bool
    """Whether a date must match both day fields, because one of them starts with ``*``."""
    is_fixed_time: bool
    """Whether it names times of day, as opposed to an interval such as every hour."""

    def matches(self, day: date) -> bool:
        """Return whether the expression selects this date."""
        if day.month not in self.months:
            return False
        found = (day.day in self.days, day.isoweekday() % 7 in self.weekdays)
        return all(found) if self.needs_both_days else any(found)


def parse_expression(text: str) -> Expression:
    """Parse five fields, or a macro such as ``@daily``. Raises ValueError."""
    words = _MACROS.get(text.strip().lower(), text).split()
    if words and words[0].startswith("@"):
        known = f"{', '.join(_MACROS)} or '@every 90s'"
        raise ValueError(f"{text!r} is not a supported schedule; use five fields, {known}")
    if len(words) != len(_FIELDS):
        names = " ".join(field.name for field in _FIELDS)
        raise ValueError(f"a cron expression has 5 fields ({names}), but {text!r} has {len(words)}")
    minutes, hours, days, months, weekdays = map(_Field.parse, _FIELDS, words)
    any_minute, any_hour, any_day, _, any_weekday = (word.startswith("*") for word in words)
    return Expression(
        " ".join(words),
        tuple(sorted(60 * hour + minute for hour in hours for minute in minutes)),
        days,
        months,
        frozenset(weekday % 7 for weekday in weekdays),
        needs_both_days=any_day or any_weekday,
        is_fixed_time=not (any_minute or any_hour or len(hours) == 24),
    )


MILLISECOND = timedelta(milliseconds=1)

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_OFFSET = re.compile(r"[+-](?:[01][0-9]|2[0-3]):[0-5][0-9]")


def find_zone(zone: object) -> tzinfo:
    """Return the zone for an IANA name, an offset or a tzinfo. Raises TypeError or ValueError.

    The default is UTC and never the host's own zone, on which hosts could disagree. UTC and offsets
    need no time zone database.
    """
    if isinstance(zone, tzinfo):
        return zone
    if zone is None:
        return UTC
    if not isinstance(zone, str):
        raise TypeError(f"timezone must be a str or a tzinfo, not {type(zone).__name__}")
    if zone.upper() in {"UTC", "ETC/UTC"}:
        return UTC
    if _OFFSET.fullmatch(zone):
        return timezone(int(zone[0] + "1") * timedelta(hours=int(zone[1:3]), minutes=int(zone[4:])))
    if zone.lower() in {"local", "localtime"}:
        raise ValueError(f"the time zone {zone!r} can differ between hosts; name the zone instead")
    import zoneinfo  # noqa: PLC0415 - it would slow down every import of the client

    try:
        return zoneinfo.ZoneInfo(zone)
    except zoneinfo.ZoneInfoNotFoundError, OSError, ValueError:
        known = zoneinfo.available_timezones()
    if not known:
        # anchor.pyz runs without site-packages, so it would not find the package from PyPI.
        pip = "" if sys.flags.no_site else " or with pip"
        raise ValueError(
            f"the time zone {zone!r} needs a time zone database, and this host has none; "
            f"install tzdata with the system's package manager{pip}"
        )
    similar = sorted(name for name in known if f"/{name}".lower().endswith(f"/{zone}".lower()))
    hint = f"did you mean {similar[0]}?" if similar else "use a name such as Europe/Berlin"
    raise ValueError(f"unknown time zone {zone!r}; {hint}")


def offset_ms(time_ms: int, zone: tzinfo) -> int:
    """Return the zone's offset from UTC at an instant."""
    offset = (_EPOCH + time_ms * MILLISECOND).astimezone(zone).utcoffset()
    return (offset or timedelta()) // MILLISECOND


def to_datetime(time_ms: int, zone: tzinfo = UTC) -> datetime:
    """Return an instant as the zone's local time, with a fixed offset.

    Python compares datetimes of one zone by their local time, so with the zone itself, the two
    occurrences of a repeated hour would be equal.
    """
    return (_EPOCH + time_ms * MILLISECOND).astimezone(
        timezone(offset_ms(time_ms, zone) * MILLISECOND)
    )


def to_ms(time: datetime) -> int:
    """Return the instant of an aware datetime."""
    return (time - _EPOCH) // MILLISECOND
