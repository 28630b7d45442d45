"""Parses the five fields of a cron expression, as described in crontab(5)."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from datetime import date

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
