"""Checks the limits that clients share, and whether members have refused requests."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.admission.refusals import Overload
from anchor.conventions.client_limits import LimitUse
from anchor.diagnostics.deployments import client_command
from anchor.diagnostics.findings import Finding, Fix, Result, listed, passed

if TYPE_CHECKING:
    from anchor.diagnostics.findings import Cluster


def check_limits(cluster: Cluster) -> list[Finding]:
    """Warn about each limit that is nearly reached, and name the client that holds most of it."""
    members: dict[LimitUse, list[str]] = {}  # all members report the same sessions
    for member_id, document in cluster.documents.items():
        for fields in document["limits"]:
            use = LimitUse(*(fields[name] for name in LimitUse._fields))
            if use.is_nearly_reached:
                members.setdefault(use, []).append(member_id)
    problems = [
        Finding(Result.WARN, f"on {listed(ids)}, {use}", ids, _fix(cluster, use))
        for use, ids in members.items()
    ]
    return problems or passed("no limit on sessions, connections or watches is nearly reached")


def check_overload(cluster: Cluster) -> list[Finding]:
    """Warn about each member that has recently refused requests, and name the heaviest client."""
    problems = []
    for member_id, document in cluster.documents.items():
        if fields := document["overload"]:
            overload = Overload(*(fields[name] for name in Overload._fields))
            text = f"until {overload.seconds_ago:.0f} s ago, {member_id} {overload}"
            advice = f"Make {overload.client} send less, or back off. See what it does"
            fix = Fix(advice, client_command(cluster, "top"))
            problems.append(Finding(Result.WARN, text, [member_id], fix))
    return problems or passed("no member has been overloaded in the last 5 minutes")


def _fix(cluster: Cluster, use: LimitUse) -> Fix:
    remedy = {"sessions": "--max-sessions", "connections": "a low limit on open files"}.get(
        use.name
    )
    otherwise = f"raise {remedy}" if remedy else "spread its watches over more streams and nodes"
    advice = f"Restart {use.client} if it leaks them, or else {otherwise}. See what clients do"
    return Fix(advice, client_command(cluster, "top"))
