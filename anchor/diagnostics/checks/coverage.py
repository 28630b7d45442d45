"""Keeps a check of keys from passing unless it has read all of them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.diagnostics.deployments import Variable, client_command
from anchor.diagnostics.findings import Finding, Fix, Result, listed

if TYPE_CHECKING:
    from anchor.diagnostics.findings import Cluster


def unchecked_keys(cluster: Cluster, check: str, subcommand: str) -> list[Finding]:
    """Warn if the check's search has missed keys. ``subcommand`` lists them without a limit."""
    search = cluster.local[check]
    if denied := search.get("denied"):
        reason = f"you may not read all of {listed(denied)}"
        grants = (word for prefix in denied for word in ("--read", prefix))
        command = client_command(cluster, "user", "grant", Variable("NAME"), *grants)
        fix = Fix("Set NAME to your token's user, and run as an administrator", command)
    elif search.get("is_truncated") or not search.get("is_current"):
        reason = "there are too many keys" if search.get("is_truncated") else "the node is busy"
        fix = Fix("List them", client_command(cluster, subcommand))
    else:
        return []
    return [Finding(Result.WARN, f"could not check all {check}, because {reason}", fix=fix)]
