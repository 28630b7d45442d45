"""Turns the output of benchmarks into sentences for the performance page."""

from __future__ import annotations

import re
import textwrap
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping

    from tests.benchmarks.publishing.jobs import Result

WIDTH = 80


def sessions(results: Mapping[str, Result]) -> str:
    """Describe the cost of writing in sessions."""
    few, many = _numbers(r"\nsession .*\n  ratio: rate ([\d.]+)", results)
    return item(
        f"Writes in sessions reach {100 * few:.0f}% of the throughput of plain writes with 16 "
        f"clients, and {100 * many:.0f}% with 64, which saturate the CPU: "
        "`python -m tests.benchmarks.exactly_once`."
    )


def backups(results: Mapping[str, Result]) -> str:
    """Describe the effect of a backup on writes."""
    follower, leader = _numbers(r"writes_per_second: .* ratio ([\d.]+)", results)
    return item(
        f"During a backup of a million keys, write throughput is {100 * follower:.0f}% of normal "
        f"if a follower makes it, and {100 * leader:.0f}% if the leader does: "
        "`python -m tests.benchmarks.backups`."
    )


def upgrade(results: Mapping[str, Result]) -> str:
    """Describe the duration of a rolling upgrade on Kubernetes."""
    (seconds, gap) = _numbers(
        r"three pods in ([\d.]+) s; longest gap for writers ([\d.]+) s", results
    )
    return item(
        f"A rolling upgrade of three pods takes {seconds:.0f} s, and no writer waits longer "
        f"than {gap:.1f} s: `python3 -m tests.kubernetes upgrade`."
    )


def image(results: Mapping[str, Result]) -> str:
    """Describe a container's start-up time."""
    (seconds,) = _numbers(r"first response: ([\d.]+) s", results)
    return item(
        f"A container serves its first response {seconds:.1f} s after it starts: "
        "`python -m tests.packaging.image`."
    )


def item(text: str) -> str:
    """Format a Markdown list item."""
    return textwrap.fill(
        text, WIDTH, initial_indent="- ", subsequent_indent="  ", break_on_hyphens=False
    )


def _numbers(pattern: str, results: Mapping[str, Result]) -> list[float]:
    """Return all numbers that the pattern captures in the jobs' output."""
    output = "\n".join(result.output for result in results.values())
    found = re.findall(pattern, output)
    assert found, output
    return [
        float(each) for match in found for each in (match if isinstance(match, tuple) else [match])
    ]
