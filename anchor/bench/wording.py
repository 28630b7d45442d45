"""The texts about a load test that the command line and the dashboard share."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.bench.engine import SESSION_TTL_SECONDS
from anchor.bench.latencies import LABELS
from anchor.system.plurals import counted
from anchor.system.units import format_latency

if TYPE_CHECKING:
    from collections.abc import Mapping

_LIMITS = {
    "quota": "to stay well within the quota",
    "disk": "because disk space is short",
    "history": "to spare the history",
}


def describe_load(plan: Mapping[str, Any]) -> str:
    """Return the number of clients, the value size and the duration."""
    phases = "writes, then reads," if plan["may_read"] else "writes"
    return (
        f"{counted(plan['clients'], 'client')}, {plan['value_bytes']:,}-byte values, "
        f"{phases} for {plan['duration_seconds']:g} s{' each' if plan['may_read'] else ''}"
    )


def describe_limit(plan: Mapping[str, Any]) -> str:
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


def describe_cleanup(result: Mapping[str, Any]) -> str:
    """Return what has become of the test's keys."""
    if result["cleaned_up"]:
        return "The test's keys are deleted."
    return f"The test's keys are not deleted yet; they expire after {SESSION_TTL_SECONDS} s."


def describe_percentiles(phase: Mapping[str, Any]) -> str:
    """Return the percentiles and the maximum of a phase in which a request has succeeded."""
    latency_ms = phase["latency_ms"]
    return "  ".join(
        f"{label} {format_latency(latency_ms[name])}" for name, label in LABELS.items()
    )
