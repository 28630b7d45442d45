"""Formats the plan and the result of a load test."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any

from anchor.bench import wording
from anchor.cli.history.printer import Style, show_key
from anchor.system.units import format_latency

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from anchor.cli.history.printer import Line

BAR_CELLS = 40


def plan_lines(plan: Mapping[str, Any], prefix: bytes) -> Iterator[Line]:
    """Yield what the test is going to do."""
    yield [("Load    ", Style.HEADING), (wording.describe_load(plan), Style.PLAIN)]
    yield [("Keys    ", Style.HEADING), (f"{plan['keys']:,} below {show_key(prefix)}", Style.PLAIN)]
    yield [("Limit   ", Style.HEADING), (wording.describe_limit(plan), Style.PLAIN)]


def result_lines(result: Mapping[str, Any], has_blocks: bool) -> Iterator[Line]:  # noqa: FBT001
    """Yield the figures and the histogram of each phase. Without ``has_blocks``, bars are ASCII."""
    for name in ("writes", "reads"):
        if phase := result[name]:
            kind = f", {result['plan']['consistency']}" if name == "reads" else ""
            throughput = wording.describe_throughput(phase)
            yield []
            yield [(f"{name.capitalize():<8}", Style.HEADING), (throughput + kind, Style.PLAIN)]
            yield from _latency_lines(phase, "█" if has_blocks else "#")
    yield []
    if not result["plan"]["may_read"]:
        yield [("Reads were not tested, because this user may not read the keys.", Style.PLAIN)]
    yield [(wording.describe_cleanup(result), Style.PLAIN)]


def _latency_lines(phase: Mapping[str, Any], block: str) -> Iterator[Line]:
    if not phase["requests"]:
        return
    yield [(" " * 8 + wording.describe_percentiles(phase), Style.PLAIN)]
    yield []
    highest = max(bucket["count"] for bucket in phase["histogram"])
    for bucket in phase["histogram"]:
        bar = block * math.ceil(BAR_CELLS * bucket["count"] / highest)
        share = bucket["count"] / phase["requests"]
        yield [
            (f"  up to {format_latency(bucket['up_to_ms']):>8}  ", Style.PLAIN),
            (bar.ljust(BAR_CELLS), Style.POSITION),
            (f" {bucket['count']:>9,} {share:6.1%}", Style.PLAIN),
        ]
