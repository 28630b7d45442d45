"""Checks that no job below ``jobs/`` has a problem."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.jobs import FAILED
from anchor.conventions.text import printable
from anchor.diagnostics.checks.coverage import unchecked_keys
from anchor.diagnostics.deployments import client_command
from anchor.diagnostics.findings import Finding, Fix, Result, passed

if TYPE_CHECKING:
    from anchor.diagnostics.findings import Cluster

_SHOWN_CHARACTERS = 200


def check_jobs(cluster: Cluster) -> list[Finding]:
    """Name each job that has a problem."""
    search = cluster.local["jobs"]
    findings = []
    for each in search.get("problems", ()):
        name, problem = (printable(each[field], _SHOWN_CHARACTERS) for field in ("name", "problem"))
        state = "has failed" if each["state"] == FAILED else f"is {each['state']}"
        command = client_command(cluster, "jobs", each["name"])
        fix = Fix("The next successful run clears this. See the job", command)
        findings.append(Finding(Result.WARN, f"the job '{name}' {state}: {problem}", fix=fix))
    findings += unchecked_keys(cluster, "jobs", "jobs")
    counts = f"{search.get('ok', 0)} of {search.get('total', 0)} are ok"
    return findings or passed(f"no job below jobs/ has a problem, and {counts}")
