"""Checks whether a bug has failed a request or a background task."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.text import counted
from anchor.diagnostics.deployments import client_command
from anchor.diagnostics.findings import Finding, Fix, Result, passed
from anchor.event_loop.internal_errors import REPORTED_SECONDS, RecentErrors

if TYPE_CHECKING:
    from anchor.diagnostics.findings import Cluster


def check_internal_errors(cluster: Cluster) -> list[Finding]:
    """Warn about each member that has recently had one."""
    problems = []
    for member_id, document in cluster.documents.items():
        if fields := document["internal_errors"]:
            errors = RecentErrors(*(fields[name] for name in RecentErrors._fields))
            text = (
                f"{member_id} had {counted(errors.total, 'internal error')}: "
                f"{errors.seconds_ago:.0f} s ago, {errors.activity} failed with {errors.exception}"
            )
            advice = f"Report this bug, with the traceback in the log of {member_id} and a bundle"
            fix = Fix(advice, client_command(cluster, "doctor", "--bundle", "support.tar.gz"))
            problems.append(Finding(Result.WARN, text, [member_id], fix))
    minutes = REPORTED_SECONDS / 60
    return problems or passed(
        f"no member reports an internal error in the last {minutes:g} minutes"
    )
