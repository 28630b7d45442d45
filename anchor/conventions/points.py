"""Parses a point in history: a revision, an age, or a date and time.

Anything that could be read in two ways is rejected, because a point often decides what is restored.
Errors do not repeat the text, so that callers can put their own name for it in front.
"""

from __future__ import annotations

import re
import time
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, timezone

from anchor.conventions.durations import UNITS, parse_milliseconds

CLOCK_SKEW_MS = 60_000
"""A time may be this far ahead, because it may have been read from another host's clock."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND = timedelta(milliseconds=1)
_MICROSECOND = timedelta(microseconds=1)

_EXAMPLE = "2026-03-01 09:30"
_FORMS = f"use a revision such as 4711, an age such as 10m, or a time such as '{_EXAMPLE}'"
MAX_LENGTH = 64
_MAX_REVISION = (1 << 63) - 1
_MAX_AGE_MS = 50 * 365 * 86_400_000

_AGE = r"(?:[0-9]+(?:\.[0-9]+)? ?[A-Za-z]+ ?)+"  # with any unit

# ISO 8601 in the extended and in the basic format. The latter needs a time, or it is a revision.
_FRACTION = r"(?:[.,]([0-9]+))?"
_EXTENDED = (
    r"([0-9]{4})-([0-9]{2})-([0-9]{2})"
    rf"(?:[Tt ]([0-9]{{2}}|[0-9](?=:))(?::([0-9]{{2}})(?::([0-9]{{2}}){_FRACTION})?)?)?"
)
_BASIC = (
    r"([0-9]{4})([0-9]{2})([0-9]{2})"
    rf"[Tt]([0-9]{{2}})([0-9]{{2}})(?:([0-9]{{2}}){_FRACTION})?"
)
_OFFSET = r"([+-])([01][0-9]|2[0-3])(?::?([0-5][0-9]))?"


@dataclass(frozen=True, slots=True)
class Point:
    """A point in history. Exactly one of ``revision``, ``age_ms`` and ``time_us`` is set.

    ``time_us`` counts from the Unix epoch. ``note`` says how a time without a zone was read, and is
    otherwise empty. ``str()`` gives a text that means the same point in every time zone.
    """

    revision: int | None = None
    age_ms: int | None = None
    time_us: int | None = None
    note: str = field(default="", compare=False)

    def __str__(self) -> str:
        if self.time_us is not None:
            return format_time(_EPOCH + self.time_us * _MICROSECOND)
        if self.age_ms is None:
            return str(self.revision)
        unit_ms = max(each for each in UNITS if self.age_ms % each == 0) if self.age_ms else 1000
        return f"{self.age_ms // unit_ms}{UNITS[unit_ms].split()[0]}"

    @property
    def time_ms(self) -> float | None:
        """The time in milliseconds, with a fraction."""
        return None if self.time_us is None else self.time_us / 1000

    def time_at(self, now_ms: float) -> float | None:
        """Return the time in ms, with an age counted back from ``now_ms``; None for a revision."""
        return self.time_ms if self.age_ms is None else now_ms - self.age_ms


def parse_point(text: str, now_ms: float | None = None) -> Point:
    """Parse a point. A time without a zone is local time. Raises ValueError.

    ``now_ms`` replaces the clock in the check that a time is not in the future.
    """
    text = " ".join(text.split())
    if len(text) > MAX_LENGTH or not text.isascii():
        raise ValueError(f"not a point in history; {_FORMS}")
    if text.isdecimal():
        return _revision(int(text))
    if text.lower() == "now":
        return Point(age_ms=0)
    if match := re.match(_EXTENDED, text) or re.match(_BASIC, text):
        return _not_in_the_future(_parse_time(match, text[match.end() :]), now_ms)
    if match := re.fullmatch(_AGE, text.removesuffix(" ago")):
        return _parse_age(match[0])
    raise ValueError(_explain(text))


def point_of(value: int | str | datetime | timedelta) -> Point:
    """Convert a revision, a text, a time or an age. Raises ValueError."""
    if isinstance(value, str):
        return parse_point(value)
    if isinstance(value, timedelta):
        return _age(value // _MILLISECOND)
    if isinstance(value, datetime):  # if it is naive, it is local time, as always in Python
        _check_year(value.year)
        return _not_in_the_future(Point(time_us=_to_us(value.astimezone(UTC))), None)
    return _revision(value)


def format_time(moment: datetime | float, timespec: str = "") -> str:
    """Format an aware datetime or a Unix time in UTC (RFC 3339).

    ``timespec`` is as for ``isoformat``. By default, the text has milliseconds, or microseconds if
    the time needs them.
    """
    if not isinstance(moment, datetime):
        moment = datetime.fromtimestamp(moment, UTC)
    timespec = timespec or ("microseconds" if moment.microsecond % 1000 else "milliseconds")
    return moment.astimezone(UTC).isoformat(timespec=timespec).replace("+00:00", "Z")


def _to_us(moment: datetime) -> int:
    return (moment - _EPOCH) // _MICROSECOND


def _revision(revision: int) -> Point:
    if not 1 <= revision <= _MAX_REVISION:
        raise ValueError(f"a revision is a number from 1 to 2^63 - 1; {_FORMS}")
    return Point(revision=revision)


def _age(age_ms: int) -> Point:
    if age_ms < 0:
        raise ValueError("an age counts back from now and cannot be negative")
    if age_ms > _MAX_AGE_MS:
        raise ValueError("an age can be at most 50 years")
    return Point(age_ms=age_ms)


def _parse_age(text: str) -> Point:
    if (age_ms := parse_milliseconds(text)) is None:
        units = "the units of an age are ms, s, m (minutes), h, d and w, as in 1h30m"
        raise ValueError(f"{units}; a time is written as '{_EXAMPLE}'")
    return _age(int(age_ms))


def _parse_time(match: re.Match[str], zone: str) -> Point:
    year, month, day, hour, minute, second = (int(each or 0) for each in match.groups()[:6])
    microsecond = int((match[7] or "").ljust(6, "0")[:6])
    _check_year(year)
    try:
        naive = datetime(year, month, day, hour, minute, second, microsecond)  # noqa: DTZ001 - the zone follows
    except ValueError as error:
        order = f"write year-month-day and a 24-hour time, as in '{_EXAMPLE}'"
        raise ValueError(f"no such date or time ({error}); {order}") from None
    if not zone:
        return _local_time(naive)
    if zone.strip().upper() in {"Z", "UTC", "GMT"}:
        return Point(time_us=_to_us(naive.replace(tzinfo=UTC)))
    offset = re.fullmatch(_OFFSET, zone.strip())
    if offset is None or match[4] is None:  # in 2026-03-01-09:30, the end is hardly an offset
        advice = f"write '{_EXAMPLE}' for local time, '{_EXAMPLE}Z' for UTC or '{_EXAMPLE}+01:00'"
        if re.fullmatch(r" [0-9]{2}:?[0-9]{2}", zone):
            advice += "; in a URL, a + is written %2B"
        raise ValueError(f"cannot read {zone.strip()!r} after {match[0]}; {advice}")
    shift = int(offset[1] + "1") * timedelta(hours=int(offset[2]), minutes=int(offset[3] or 0))
    return Point(time_us=_to_us(naive.replace(tzinfo=timezone(shift))))


def _check_year(year: int) -> None:
    if not 1970 <= year <= 9000:
        raise ValueError(f"the year {year} is out of range; write a time as in '{_EXAMPLE}'")


def _local_time(naive: datetime) -> Point:
    """Read a time in the host's zone, unless a change of its offset skips or repeats the time."""
    readings = sorted({naive.replace(fold=fold).astimezone() for fold in (0, 1)})
    exact = [each for each in readings if each.replace(tzinfo=None) == naive]
    if len(exact) == 1:
        local = exact[0]
        note = f"local time, {_readable(local)} ({format_time(local).replace('.000Z', 'Z')})"
        return Point(time_us=_to_us(local), note=note)
    if exact:
        first, second = map(_readable, exact)
        raise ValueError(
            "this local time occurs twice, because the clocks were set back; "
            f"write '{first}' for the first or '{second}' for the second"
        )
    choices = " or ".join(f"'{_readable(each)}'" for each in readings)
    raise ValueError(
        "this local time does not exist, because the clocks were set forward; "
        f"write a time with its offset, such as {choices}"
    )


def _readable(moment: datetime) -> str:
    is_whole_ms = moment.microsecond and not moment.microsecond % 1000
    return moment.isoformat(" ", "milliseconds" if is_whole_ms else "auto")


def _not_in_the_future(point: Point, now_ms: float | None) -> Point:
    now_ms = time.time_ns() // 1_000_000 if now_ms is None else now_ms
    if (point.time_ms or 0) <= now_ms + CLOCK_SKEW_MS:
        return point
    now = _readable((_EPOCH + int(now_ms) * _MILLISECOND).astimezone().replace(microsecond=0))
    reading = f"read as {point.note}, " if point.note else ""
    raise ValueError(
        f"{reading}this is in the future; it is now {now}; "
        "check the date and the time zone, or use an age such as 10m"
    )


def _explain(text: str) -> str:
    """Return the error for a text that is no point, with advice for the common mistakes."""
    if re.match(r"[0-9]{1,2}([/.-])[0-9]{1,2}\1[0-9]{2}|[0-9]{1,2}/[0-9]", text):
        return (
            "this date is ambiguous, because the order of day and month differs between countries; "
            f"write year-month-day, as in 2026-03-01 or '{_EXAMPLE}'"
        )
    if re.match(r"[0-9]{4}[/.-][0-9]", text):
        return f"write a date as YYYY-MM-DD, as in 2026-03-01 or '{_EXAMPLE}'"
    if re.match(r"[0-9]{1,2}:[0-9]{2}", text):
        return f"a time needs a date, as in '{time.strftime('%Y-%m-%d')} {text}'"
    if re.fullmatch(rf"[+-]{_AGE}", text):
        return f"an age counts back from now and has no sign; write {text[1:]}"
    return f"not a point in history; {_FORMS}"
