"""When ``doctor`` finds the history too short, and which prefix it names."""

from collections import Counter

import pytest

from anchor.diagnostics.short_history import busiest_prefix
from tests.support.diagnostics.doctor_reports import problems


@pytest.mark.parametrize(("days", "checks"), [(6.9, ["history"]), (7, []), (40, [])])
def test_the_size_limit_is_a_problem_only_below_a_week(days, checks):
    history = {
        "seconds": days * 86_400, "wanted_seconds": 90 * 86_400, "limit_bytes": 1 << 30,
        "is_disk_low": False, "key": None, "share": None,
    }  # fmt: skip
    assert [name for name, _ in problems({"*.history": history})] == checks


@pytest.mark.parametrize(("seconds", "checks"), [(None, []), (0, ["history"]), (86_400, [])])
def test_an_early_trim_is_reported_for_a_day(seconds, checks):
    assert [name for name, _ in problems({"node2.early_trim_age_seconds": seconds})] == checks


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        (b"locks/a/1 locks/a/2 locks/a/3 app/x", (b"locks/a/", 0.75)),
        (b"locks/a/1 locks/b/2 locks/c/3 app/x", (b"locks/", 0.75)),
        (b"/leases/1 /leases/2 /pods/1 /nodes/1", (b"/leases/", 0.5)),
        (b"session:1 session:2", (b"session:", 1)),
        (b"app/hot app/hot app/hot app/hotter", (b"app/hot", 0.75)),
        (b"a b c d e f", (b"", 0)),
        (b"", (b"", 0)),
    ],
)
def test_the_longest_prefix_that_explains_the_load_is_named(keys, expected):
    assert busiest_prefix(Counter(keys.split())) == expected
