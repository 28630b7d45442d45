"""Cron expressions and intervals, compared with a model that visits every minute."""

from __future__ import annotations

import math
import random
import sys
import time
import zoneinfo
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest

from anchor.client.ticks.schedule import make_schedule, to_datetime, to_ms

MINUTE = timedelta(minutes=1)
MONTHS = ["", "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"]
WEEKDAYS = ["sun", "mon", "tue", "wed", "thu", "fri", "sat", "sun"]
TRANSITIONS = [
    ("Europe/Berlin", "2027-03-28"),
    ("Europe/Berlin", "2027-10-31"),
    ("Australia/Lord_Howe", "2024-04-07"),  # by half an hour
    ("Australia/Lord_Howe", "2024-10-06"),
    ("America/Sao_Paulo", "2018-02-18"),  # from midnight back to 23:00
    ("America/Sao_Paulo", "2018-11-04"),  # midnight is skipped
    ("America/Havana", "2023-11-05"),  # midnight is repeated
    ("America/St_Johns", "2010-11-07"),  # from 00:01 back to the day before
    ("America/Nuuk", "2024-03-30"),  # the last hour of the day is skipped
    ("Pacific/Apia", "2011-12-30"),  # the whole day is skipped
    ("Antarctica/Troll", "2024-10-27"),  # by two hours
]


def times(expression, start, count, zone=None):
    schedule = make_schedule(None, expression, zone)
    found, at = [], to_ms(datetime.fromisoformat(start))
    for _ in range(count):
        at = schedule.after(at)
        found.append(to_datetime(at, schedule.zone).isoformat(timespec="minutes"))
    return found


def draw_field(rng, low, high, names=None):
    """Return a field's text and its values, without using the parser."""

    def spell(value):
        return rng.choice((str(value), names[value].upper())) if names else str(value)

    items, values = [], set()
    for _ in range(rng.choice((1, 1, 2, 3))):
        first, last = sorted(rng.randint(low, high) for _ in range(2))
        step = rng.randint(1, high // 2)
        text, first, last, step = rng.choice(
            [
                ("*", low, high, 1),
                (f"*/{step}", low, high, step),
                (spell(first), first, first, 1),
                (f"{first}-{last}", first, last, 1),
                (f"{first}-{last}/{step}", first, last, step),
                (f"{first}/{step}", first, high, step),
            ]
        )
        items.append(text)
        values |= {each for each in range(first, last + 1) if (each - first) % step == 0}
    return ",".join(items), values


def model(fields, clock):
    """Return the instants at which a daemon that wakes every minute would run the job."""
    (minute, minutes), (hour, hours), (day, days), (_, months), (weekday, weekdays) = fields
    is_fixed = minute[0] != "*" and hour[0] != "*" and len(hours) < 24

    def matches(local):
        if local.minute not in minutes or local.hour not in hours or local.month not in months:
            return False
        in_week = local.isoweekday() in weekdays or local.isoweekday() % 7 in weekdays
        if "*" in {day[0], weekday[0]}:
            return local.day in days and in_week
        return local.day in days or in_week

    runs, reached = [], clock[0][1]
    for instant, local in clock[1:]:
        is_due = not is_fixed and matches(local)
        while is_fixed and reached < local:
            reached += MINUTE
            is_due |= matches(reached)
        if is_due:
            runs.append(instant)
    return runs


def read_clock(zone, start, step, count):
    instants = [start + number * step for number in range(count)]
    return [(to_ms(each), each.astimezone(zone).replace(tzinfo=None)) for each in instants]


def check_against_model(fields, zone, clock, rng):
    expression = " ".join(text for text, _ in fields)
    schedule, runs = make_schedule(None, expression, zone), model(fields, clock)
    if not runs:
        return 0
    pairs = list(zip([clock[0][0], *runs], runs, strict=False))
    irregular = [(a, b) for a, b in pairs if offset_at(a, zone) != offset_at(b, zone)]
    assert schedule.after(runs[-1]) > clock[-1][0], expression
    for previous, run in [pairs[0], *irregular, *rng.sample(pairs, min(6, len(pairs)))]:
        assert schedule.after(previous) == schedule.after(run - 1) == run, expression
        assert schedule.latest(run) == run, expression
        assert schedule.latest(run - 1) == previous or run == runs[0], expression
    return len(runs)


def offset_at(instant, zone):
    return datetime.fromtimestamp(instant / 1000, zone).utcoffset()


@pytest.mark.system
@pytest.mark.parametrize(("name", "day"), TRANSITIONS)
def test_times_of_day_match_the_model_across_a_clock_change(name, day):
    zone, rng = zoneinfo.ZoneInfo(name), random.Random(name + day)
    start = datetime.fromisoformat(day).replace(tzinfo=UTC) - timedelta(days=1)
    clock = read_clock(zone, start, MINUTE, 3 * 1440)
    assert offset_at(clock[0][0], zone) != offset_at(clock[-1][0], zone)
    any_date = [("*", range(32))] * 3
    cases = [
        [("0,15,45", {0, 15, 45}), (hours, set(map(int, hours.split(","))))]
        for hours in ("0", "1", "2", "23", "0,1,2,3,23")
    ]
    cases += [[("*/20", {0, 20, 40}), ("*", range(24))]]
    cases += [[draw_field(rng, 0, 59), draw_field(rng, 0, 23)] for _ in range(4)]
    for fields in cases:
        assert check_against_model(fields + any_date, zone, clock, rng)


@pytest.mark.system
def test_dates_match_the_model():
    rng = random.Random(1)
    clock = read_clock(UTC, datetime(2027, 6, 1, tzinfo=UTC), timedelta(days=1), 800)
    runs = 0
    for _ in range(100):
        dates = [draw_field(rng, 1, 31), draw_field(rng, 1, 12, MONTHS)]
        fields = [("*/60", {0}), ("0", {0}), *dates, draw_field(rng, 0, 7, WEEKDAYS)]
        runs += check_against_model(fields, UTC, clock, rng)
    assert runs > 10_000


@pytest.mark.parametrize(
    ("expression", "zone", "start", "expected"),
    [
        ("30 2 * * *", "Europe/Berlin", "2027-03-27T12:00Z", "03-28T03:00+02:00 03-29T02:30+02:00"),
        ("30 2 * * *", "Europe/Berlin", "2027-10-30T12:00Z", "10-31T02:30+02:00 11-01T02:30+01:00"),
        ("30 * * * *", "Europe/Berlin", "2027-10-31T00:00Z", "10-31T02:30+02:00 10-31T02:30+01:00"),
        ("30 * * * *", "Europe/Berlin", "2027-03-28T00:00Z", "03-28T01:30+01:00 03-28T03:30+02:00"),
        ("15 2 * * *", "Australia/Lord_Howe", "2024-10-05T00:00Z", "10-06T02:30+11:00"),
        ("@daily", "America/Sao_Paulo", "2018-11-03T12:00Z", "11-04T01:00-02:00 11-05T00:00-02:00"),
        ("@daily", "America/Havana", "2023-11-04T12:00Z", "11-05T00:00-04:00 11-06T00:00-05:00"),
        ("@daily", "-03:30", "2027-01-01T12:00Z", "01-02T00:00-03:30"),
        ("@hourly", None, "2027-01-01T12:00Z", "01-01T13:00+00:00"),
        ("@weekly", None, "2027-01-01T12:00Z", "01-03T00:00+00:00"),
        ("@Monthly", None, "2027-01-01T12:00Z", "02-01T00:00+00:00"),
        ("@yearly", None, "2027-01-01T12:00Z", "01-01T00:00+00:00"),
        ("0 0 * * Saturday-sun", None, "2027-01-02T12:00Z", "01-03T00:00+00:00 01-09T00:00+00:00"),
        ("0 0 13 * fri", None, "2027-01-08T12:00Z", "01-13T00:00+00:00 01-15T00:00+00:00"),
        ("@every 1h30m", None, "2027-01-01T00:10Z", "01-01T01:30+00:00 01-01T03:00+00:00"),
    ],
)
def test_examples(expression, zone, start, expected):
    found = times(expression, start, len(expected.split()), zone)
    assert [each[5:] for each in found] == expected.split()


def test_the_rarest_date_is_found():
    assert times("0 0 29 2 */7", "2088-03-01T00:00Z", 1) == ["2128-02-29T00:00+00:00"]


def test_both_occurrences_of_a_repeated_time_are_different_datetimes():
    zone, first = zoneinfo.ZoneInfo("Europe/Berlin"), to_ms(datetime(2027, 10, 31, tzinfo=UTC))
    assert to_datetime(first + 3_600_000, zone) - to_datetime(first, zone) == timedelta(hours=1)


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("60 * * * *", "minute field '60'.*0 to 59"),
        ("* 24 * * *", "hour field '24'"),
        ("* * 0 * *", "day-of-month field '0'"),
        ("* * L * *", "day-of-month field 'L'"),
        ("* * * jam *", "month field 'jam'.*such as feb"),
        ("* * * * 8", "day-of-week field '8'"),
        ("* * * * 5#3", "day-of-week field '5#3'"),
        ("*/0 * * * *", "minute.*step must be from 1 to 60"),
        ("*/90 * * * *", "minute.*step must be from 1 to 60"),
        ("1,,2 * * * *", "minute field"),
        ("² * * * *", "minute field"),
        ("0 22-2 * * *", "hour.*write it as 22-23,0-2"),
        ("", "5 fields.*has 0"),
        ("0 * * * * *", "5 fields.*has 6"),
        ("@reboot", "not a supported schedule"),
        ("@every 5", "with a unit"),
        ("@every 0s", "from 1 ms"),
        ("0 0 30 2 *", "never fires"),
        ("0 0 31 apr,jun *", "never fires"),
        ("* 2 25-31 3 */7", "never fires"),  # always in the skipped hour
    ],
)
def test_an_invalid_expression_is_explained(expression, message):
    zone = None if expression.startswith("@") else "Europe/Berlin"
    with pytest.raises(ValueError, match=message):
        times(expression, "2027-01-01T00:00Z", 1, zone)


@pytest.mark.parametrize(
    ("arguments", "error", "message"),
    [
        ((None, None, None), TypeError, "either every"),
        ((1, "@daily", None), TypeError, "either every"),
        (("@daily", None, None), TypeError, "as cron="),
        ((True, None, None), TypeError, "seconds or a timedelta, not bool"),
        ((None, 5, None), TypeError, "cron must be a str"),
        ((None, "@daily", 2), TypeError, "str or a tzinfo"),
        ((-1, None, None), ValueError, "from 1 ms"),
        ((math.inf, None, None), ValueError, "from 1 ms"),
        ((math.nan, None, None), ValueError, "not nan"),
        ((60, None, "UTC"), ValueError, "no time zone"),
        ((None, "@daily", "berlin"), ValueError, "did you mean Europe/Berlin"),
        ((None, "@daily", "Europe"), ValueError, "unknown time zone"),
        ((None, "@daily", ""), ValueError, "unknown time zone"),
        ((None, "@daily", "localtime"), ValueError, "differ between hosts"),
    ],
)
def test_invalid_arguments_are_explained(arguments, error, message):
    with pytest.raises(error, match=message):
        make_schedule(*arguments)


def test_the_zone_of_the_host_is_ignored(monkeypatch):
    try:
        with monkeypatch.context() as patch:
            patch.setenv("TZ", "Asia/Kathmandu")
            time.tzset()
            assert times("0 9 * * *", "2027-01-01T00:00Z", 1) == ["2027-01-01T09:00+00:00"]
    finally:
        time.tzset()


def test_only_named_zones_need_a_database(monkeypatch):
    monkeypatch.setitem(sys.modules, "tzdata", None)
    zoneinfo.reset_tzpath([])
    try:
        with pytest.raises(ValueError, match="install tzdata"):
            make_schedule(None, "@daily", "Asia/Thimphu")
        assert times("@daily", "2027-01-01T00:00Z", 1, "UTC") == ["2027-01-02T00:00+00:00"]
        assert times("@daily", "2027-01-01T00:00Z", 1, "+06:00") == ["2027-01-02T00:00+06:00"]
    finally:
        zoneinfo.reset_tzpath()


@pytest.mark.parametrize("cron", ["*/20 9-17 * * mon-fri", "30 2 * * *", "@monthly", "0 0 29 2 *"])
def test_the_bound_of_the_intervals_is_within_an_hour_of_the_longest(cron):
    schedule, times = make_schedule(None, cron, "Europe/Berlin"), [1_800_000_000_000]
    while len(times) < 3 or times[-1] - times[0] < 370 * 86_400_000:
        times.append(schedule.after(times[-1]))
    longest_ms = max(b - a for a, b in pairwise(times[1:]))
    assert 0 <= schedule.max_interval_ms(times[0]) - longest_ms <= 3_600_000
