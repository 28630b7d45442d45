"""Keeps a check of keys from passing unless it has read all of them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.text import counted
from anchor.diagnostics.applications import DENIED, gaps_of
from anchor.diagnostics.deployments import Variable, client_command
from anchor.diagnostics.findings import Finding, Fix, Result

if TYPE_CHECKING:
    from anchor.diagnostics.findings import Cluster


def unchecked_keys(cluster: Cluster, check: str, subcommand: str) -> list[Finding]:
    """Warn of missed keys and omitted problems. ``subcommand`` lists them without a limit."""
    search = cluster.local[check]
    findings, list_them = [], Fix("List them", client_command(cluster, subcommand))
    if omitted := search.get("omitted"):
        message = f"the {check} have {counted(omitted, 'more problem')}"
        findings.append(Finding(Result.WARN, message, fix=list_them))
    for reason, text in gaps_of(search).items():
        fix = list_them
        if reason == DENIED:
            grants = (word for prefix in search["denied"] for word in ("--read", prefix))
            command = client_command(cluster, "user", "grant", Variable("NAME"), *grants)
            fix = Fix("Set NAME to your token's user, and run as an administrator", command)
        findings.append(
            Finding(Result.WARN, f"could not check all {check}, because {text}", fix=fix)
        )
    return findings
