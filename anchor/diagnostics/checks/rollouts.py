"""Checks that no rollout below ``rollouts/`` has failed, is paused or has a broken host."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.rollout_causes import log_hint
from anchor.conventions.rollouts import BROKEN
from anchor.conventions.text import printable
from anchor.diagnostics.checks.coverage import unchecked_keys
from anchor.diagnostics.deployments import client_command
from anchor.diagnostics.findings import Finding, Fix, Result, passed

if TYPE_CHECKING:
    from anchor.diagnostics.findings import Cluster

_SHOWN_CHARACTERS = 200


def check_rollouts(cluster: Cluster) -> list[Finding]:
    """Name each failed rollout. That is a warning, because the cluster itself is well."""
    search = cluster.local["rollouts"]
    findings = []
    for each in search.get("failed", ()):
        name, host = (printable(each[field], _SHOWN_CHARACTERS) for field in ("name", "host"))
        kind = "the broken host " if each["state"] == BROKEN else ""
        command = client_command(cluster, "rollout", each["name"])
        fix = Fix(f"{log_hint(host)} See the error, the writes and how to undo them", command)
        message = f"the rollout '{name}' has failed on {kind}{host}"
        findings.append(Finding(Result.WARN, message, fix=fix))
    for each in search.get("paused", ()):
        name, reason = (printable(each[field], _SHOWN_CHARACTERS) for field in ("name", "reason"))
        fix = Fix("See the state of each host", client_command(cluster, "rollout", each["name"]))
        findings.append(Finding(Result.WARN, f"'{name}' is paused: {reason}", fix=fix))
    for each in search.get("broken", ()):
        name, host = (printable(each[field], _SHOWN_CHARACTERS) for field in ("name", "host"))
        others = f" and {each['others']} more" if each["others"] else ""
        fix = Fix(
            f"{log_hint(host)} See the error", client_command(cluster, "rollout", each["name"])
        )
        message = f"the rollout '{name}' continues without the broken host {host}{others}"
        findings.append(Finding(Result.WARN, message, fix=fix))
    findings += unchecked_keys(cluster, "rollouts", "rollout")
    return findings or passed("found no failed rollout below rollouts/")
