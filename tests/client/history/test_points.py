"""The spellings of a point in history, and the errors for everything else."""

import re
import time
from datetime import UTC, datetime, timedelta

import pytest

from anchor.client import LogIndex
from anchor.client.history.points import to_point
from anchor.conventions.points import CLOCK_SKEW_MS, parse_point

NOW_MS = int(datetime(2026, 12, 1, tzinfo=UTC).timestamp()) * 1000
BERLIN = "CET-1CEST,M3.5.0,M10.5.0/3"  # needs no time zone database


@pytest.fixture(autouse=True)
def _in_berlin():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", BERLIN)
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    ("text", "canonical"),
    [
        ("4711", "4711"),
        ("219961644053742", "219961644053742"),
        ("20260301", "20260301"),
        ("10m", "10m"),
        ("1h30m", "90m"),
        ("1.5s", "1500ms"),
        ("14d", "2w"),
        (" 2 hours ago ", "2h"),
        ("now", "0s"),
        ("2026-03-01T09:29:59Z", "2026-03-01T09:29:59.000Z"),
        ("2026-03-01t09:30z", "2026-03-01T09:30:00.000Z"),
        ("2026-03-01 09:30 UTC", "2026-03-01T09:30:00.000Z"),
        ("2026-03-01 09:30:00.5+05:30", "2026-03-01T04:00:00.500Z"),
        ("2026-03-01 09:30:00 -0330", "2026-03-01T13:00:00.000Z"),
        ("2026-03-01T09:30:00,123456789+01", "2026-03-01T08:30:00.123456Z"),
        ("20260301T093000Z", "2026-03-01T09:30:00.000Z"),
        ("2026-10-25 02:30+01:00", "2026-10-25T01:30:00.000Z"),
    ],
)
def test_a_point_has_one_canonical_text(text, canonical):
    point = parse_point(text, NOW_MS)
    assert (str(point), point.note) == (canonical, "")
    assert parse_point(canonical, NOW_MS) == point


@pytest.mark.parametrize(
    ("text", "local", "utc"),
    [
        ("2026-03-01 09:30", "2026-03-01 09:30:00+01:00", "2026-03-01T08:30:00Z"),
        ("2026-07-01T9:30:01.25", "2026-07-01 09:30:01.250+02:00", "2026-07-01T07:30:01.250Z"),
        ("2026-03-01", "2026-03-01 00:00:00+01:00", "2026-02-28T23:00:00Z"),
        ("2026-03-29 03:00", "2026-03-29 03:00:00+02:00", "2026-03-29T01:00:00Z"),
        ("2026-10-25 03:00", "2026-10-25 03:00:00+01:00", "2026-10-25T02:00:00Z"),
    ],
)
def test_a_time_without_a_zone_is_local_and_says_so(text, local, utc):
    point = parse_point(text, NOW_MS)
    assert point.note == f"local time, {local} ({utc})"
    assert point == parse_point(utc, NOW_MS) == parse_point(local, NOW_MS)


@pytest.mark.parametrize(
    ("texts", "advice"),
    [
        ("03/01/2026|1.3.2026|03-01-26|3/1|03/01/2026 09:30", "ambiguous.*as in 2026-03-01"),
        ("2026/03/01|2026-3-1|2026-03", "YYYY-MM-DD"),
        ("2026-02-30|2026-13-01|2026-03-01 24:00", "no such date or time"),
        ("2026-03-01 09:30 CET|2026-03-01 9:30pm|2026-03-01-09:30", "09:30Z' for UTC"),
        ("2026-03-01T09:30 01:00", "%2B"),
        ("2026-03-29 02:30", r"does not exist.*'2026-03-29 03:30:00\+02:00'"),
        ("2026-10-25 02:30", r"twice.*02:30:00\+02:00' for the first.*02:30:00\+01:00' for the"),
        ("2026-12-02|2026-12-01T00:02Z", r"in the future; it is now 2026-12-01 01:00:00\+01:00"),
        ("0001-01-01|9999-12-31 23:59", "out of range"),
        ("09:30", "needs a date"),
        ("-10m|+10m", "write 10m"),
        ("1M|2y|10x", "units of an age"),
        ("9999999d", "at most 50 years"),
        ("0|" + "9" * 20, "a revision is a number from 1"),
        (
            "|yesterday|-5|1.5|1h30|\u0664\u0667|" + "1" * 9999,
            "such as 4711.*10m.*2026-03-01 09:30",
        ),
    ],
    ids=lambda text: text[:20],
)
def test_mistakes_are_rejected_with_an_example(texts, advice):
    for text in texts.split("|"):
        with pytest.raises(ValueError, match=advice):
            parse_point(text, NOW_MS)


def test_a_time_from_a_clock_that_is_slightly_ahead_is_accepted():
    assert parse_point("2026-12-01T00:01Z", NOW_MS).time_ms == NOW_MS + CLOCK_SKEW_MS
    assert parse_point("10m").time_at(NOW_MS) == NOW_MS - 600_000


def test_python_values_are_points():
    repeated = datetime(2024, 10, 27, 2, 30)  # noqa: DTZ001 - local time
    values = 5, LogIndex(9, 5), timedelta(minutes=10), repeated, repeated.replace(fold=1)
    assert [str(to_point(each, "at")) for each in values] == [
        "5", "5", "10m", "2024-10-27T00:30:00.000Z", "2024-10-27T01:30:00.000Z",
    ]  # fmt: skip
    for wrong in (1.5, True, b"10m", None, repeated.date()):
        with pytest.raises(TypeError, match="at must be"):
            to_point(wrong, "at")
    for wrong in (0, "03/01/2026", timedelta(hours=-1), datetime.now(UTC) + timedelta(hours=1)):
        with pytest.raises(ValueError, match=re.escape(f"at='{wrong}': ")):
            to_point(wrong, "at")
