"""Checks that no instance below ``services/`` is failing or lost."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.instance_states import (
    FAILING,
    HEALTHY,
    LOST,
    PROBLEMS,
    VERDICTS,
    verdict_of,
)
from anchor.diagnostics.checks.coverage import unchecked_keys
from anchor.diagnostics.deployments import client_command
from anchor.diagnostics.findings import Finding, Fix, Result, passed

if TYPE_CHECKING:
    from anchor.diagnostics.findings import Cluster


def check_services(cluster: Cluster) -> list[Finding]:
    """Name each affected service. That is a warning, because the cluster itself is well."""
    search = cluster.local["services"]
    findings = []
    for name, counts in search.get("counts", {}).items():
        if verdict_of(counts) in PROBLEMS:
            down = [f"{counts[state]} {state}" for state in (FAILING, LOST) if counts.get(state)]
            numbers = ", ".join([*down, f"{counts.get(HEALTHY, 0)} {HEALTHY}"])
            message = f"the service '{name}' has instances that are down: {numbers}"
            fix = Fix("See which instances, and why", client_command(cluster, "services"))
            findings.append(Finding(Result.WARN, message, fix=fix))
    findings += unchecked_keys(cluster, "services", "services")
    verdicts = search.get("verdicts", {})  # 0.12.0 does not report them.
    found = ", ".join(f"{each}: {verdicts[each]}" for each in VERDICTS if each in verdicts)
    return findings or passed("found no service with a problem" + (found and f" ({found})"))
