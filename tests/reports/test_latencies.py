"""Percentiles, the histogram and the bound on writing."""

import math
import random

import pytest

from anchor.reports.latencies import Latencies
from anchor.reports.load_test import DEFAULT_MAX_BYTES, Plan, within_room

MIB = 1 << 20
PLENTY = {"disk_bytes": 1 << 40, "quota_bytes": None, "history_bytes": 1 << 30, "revisions": None}


@pytest.mark.parametrize("count", [1, 2, 1000, 5003])
def test_percentiles_and_buckets_agree_with_the_sorted_samples(count):
    rng = random.Random(count)
    samples_ms = sorted(rng.lognormvariate(2, 1.5) + 0.2 for _ in range(count))
    latencies = Latencies()
    for ms in rng.sample(samples_ms, count):
        latencies.add(ms / 1000)
    summary = latencies.summary_ms()
    for name, share in {
        "min": 0,
        "p50": 500,
        "p90": 900,
        "p99": 990,
        "p999": 999,
        "max": 1000,
    }.items():
        exact = samples_ms[max(0, math.ceil(count * share / 1000) - 1)]
        assert exact <= summary[name] <= exact * 1.01
    below = 0
    for bucket in latencies.histogram():
        below += bucket["count"]
        assert below == sum(ms <= bucket["up_to_ms"] for ms in samples_ms)
    assert below == count


def test_no_samples_have_no_figures():
    assert (Latencies().summary_ms(), Latencies().histogram()) == (None, [])


@pytest.mark.parametrize(
    ("room", "spares_history", "max_bytes", "limited_by"),
    [
        ({}, True, DEFAULT_MAX_BYTES, None),
        ({"quota_bytes": 9 * MIB}, False, MIB, "quota"),
        ({"quota_bytes": -5}, True, 0, "quota"),
        ({"disk_bytes": 20 * MIB}, False, 2 * MIB, "disk"),
        ({"history_bytes": 64 * MIB}, True, MIB, "history"),
        ({"revisions": 8000}, True, 4000 * 245, "history"),
        ({"revisions": 0}, True, 1000 * 245, "history"),
        ({"history_bytes": MIB, "revisions": 0}, False, DEFAULT_MAX_BYTES, None),
    ],
)
def test_the_member_with_the_least_room_sets_the_limit(room, spares_history, max_bytes, limited_by):
    plan = within_room(Plan(b"p/"), [PLENTY, PLENTY | room], spares_history=spares_history)
    assert (plan.max_bytes, plan.limited_by) == (max_bytes, limited_by)
