"""Formats the plan and the result of a load test."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any

from anchor.conventions.text import counted
from anchor.conventions.units import format_latency
from anchor.reports.latencies import LABELS
from anchor.reports.lines import Style, show_key
from anchor.reports.load_test import SESSION_TTL_SECONDS

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from anchor.reports.lines import Line

BAR_CELLS = 40
_LIMITS = {
    "quota": "to stay well within the quota",
    "disk": "because disk space is short",
    "history": "to spare the history",
}


def plan_lines(plan: Mapping[str, Any], prefix: bytes) -> Iterator[Line]:
    """Yield what the test is going to do."""
    yield [("Load    ", Style.HEADING), (_describe_load(plan), Style.PLAIN)]
    yield [("Keys    ", Style.HEADING), (f"{plan['keys']:,} below {show_key(prefix)}", Style.PLAIN)]
    yield [("Limit   ", Style.HEADING), (_describe_limit(plan), Style.PLAIN)]


def result_lines(
    result: Mapping[str, Any], block: str, bar_cells: int = BAR_CELLS
) -> Iterator[Line]:
    """Yield the figures and the histogram of each phase. Bars repeat the character ``block``."""
    for name in ("writes", "reads"):
        if phase := result[name]:
            kind = f", {result['plan']['consistency']}" if name == "reads" else ""
            throughput = describe_throughput(phase)
            yield []
            yield [(f"{name.capitalize():<8}", Style.HEADING), (throughput + kind, Style.PLAIN)]
            yield from _latency_lines(phase, block, bar_cells)
    yield []
    if not result["plan"]["may_read"]:
        yield [("Reads were not tested, because this user may not read the keys.", Style.PLAIN)]
    yield [(_describe_cleanup(result), Style.PLAIN)]


def _latency_lines(phase: Mapping[str, Any], block: str, bar_cells: int) -> Iterator[Line]:
    if not phase["requests"]:
        return
    yield [(" " * 8, Style.PLAIN), (_describe_percentiles(phase), Style.PLAIN)]
    yield []
    highest = max(bucket["count"] for bucket in phase["histogram"])
    for bucket in phase["histogram"]:
        bar = block * math.ceil(bar_cells * bucket["count"] / highest)
        share = bucket["count"] / phase["requests"]
        yield [
            (f"  up to {format_latency(bucket['up_to_ms']):>8}  ", Style.PLAIN),
            (bar.ljust(bar_cells), Style.POSITION),
            (f" {bucket['count']:>9,} {share:6.1%}", Style.PLAIN),
        ]


def _describe_load(plan: Mapping[str, Any]) -> str:
    """Return the number of clients, the value size and the duration."""
    phases = "writes, then reads," if plan["may_read"] else "writes"
    return (
        f"{counted(plan['clients'], 'client')}, {plan['value_bytes']:,}-byte values, "
        f"{phases} for {plan['duration_seconds']:g} s{' each' if plan['may_read'] else ''}"
    )


def _describe_limit(plan: Mapping[str, Any]) -> str:
    """Return how many writes the plan allows, and why not more."""
    reason = _LIMITS.get(plan["limited_by"])
    limit = f"{plan['max_writes']:,} {'write' if plan['max_writes'] == 1 else 'writes'}"
    return f"at most {limit}, {reason}" if reason else f"at most {limit}"


def describe_throughput(phase: Mapping[str, Any]) -> str:
    """Return the rate and the counts of a phase, finished or not."""
    failed = f", {phase['errors']:,} failed" if phase["errors"] else ""
    return (
        f"{phase['per_second']:,.0f}/s  ({phase['requests']:,} in {phase['seconds']:.2f} s{failed})"
    )


def _describe_cleanup(result: Mapping[str, Any]) -> str:
    """Return what has become of the test's keys."""
    if result["cleaned_up"]:
        return "The test's keys are deleted."
    return f"The test's keys are not deleted yet; they expire after {SESSION_TTL_SECONDS} s."


def _describe_percentiles(phase: Mapping[str, Any]) -> str:
    """Return the percentiles and the maximum of a phase in which a request has succeeded."""
    latency_ms = phase["latency_ms"]
    return "  ".join(
        f"{label} {format_latency(latency_ms[name])}" for name, label in LABELS.items()
    )
