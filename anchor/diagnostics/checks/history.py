"""Checks how far back the history reaches, and the size of revisions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.conventions.revisions import is_long
from anchor.conventions.text import printable
from anchor.conventions.units import format_duration, format_size
from anchor.diagnostics.deployments import deployment_of
from anchor.diagnostics.findings import Finding, Fix, Result, passed

if TYPE_CHECKING:
    from anchor.diagnostics.findings import Cluster

_ENOUGH_SECONDS = 7 * 86_400
_RECENT_TRIM_SECONDS = 86_400
_SHOWN_KEY_CHARACTERS = 200
_MIB = 1 << 20
_RAISE_FACTOR = 4  # from the current --history-bytes to the suggested one
_MAX_HISTORY_MIB = 1 << 20  # the most that --history-bytes accepts


def check_history(cluster: Cluster) -> list[Finding]:
    """Warn if a size limit cuts the history to under a week, and name the prefix that fills it."""
    # The leader's --history-bytes applies, but any member's disk can be the limit.
    short = {
        member_id: history
        for member_id in cluster.leader_last()
        if (history := cluster.documents[member_id]["history"])
        and history["seconds"] < _ENOUGH_SECONDS
        and (history["is_disk_low"] or cluster.leader_id in {member_id, None})
    }
    if not short:
        return _early_trims(cluster) or passed(_reach(cluster))
    member_id = min(short, key=lambda i: short[i]["limit_bytes"])
    history, deployment = short[member_id], deployment_of(cluster, member_id)
    limit = f"the free disk space of {member_id}" if history["is_disk_low"] else "--history-bytes"
    message = (
        f"the history reaches back {format_duration(history['seconds'])}, although --history is "
        f"{format_duration(history['wanted_seconds'])}, because {limit} limits it to "
        f"{format_size(history['limit_bytes'])}; older changes cannot be undone{_cause(history)}"
    )
    if history["is_disk_low"]:
        remedy = "free disk space, or accept a shorter history"
        change = {"history": f"{max(1, int(history['seconds']))}s"}
    else:
        remedy = "raise the limit"
        raised_mib = _RAISE_FACTOR * history["limit_bytes"] // _MIB
        change = {"history-bytes": f"{min(_MAX_HISTORY_MIB, raised_mib)}MiB"}
    advice = (
        f"Slow down the writer ('top' shows it), or {remedy} on each member in turn. "
        f"{deployment.restart_advice}"
    )
    return [Finding(Result.WARN, message, [member_id], Fix(advice, deployment.restart(change)))]


def check_revisions(cluster: Cluster) -> list[Finding]:
    """Warn about clients that round revisions. Long revisions alone do no harm."""
    problems = []
    for member_id, document in cluster.documents.items():
        if client := document["rounding_client"]:
            message = (
                f"{member_id} rejects the watches of {client}, which rounds revisions to 14 "
                "digits as APISIX does, and so receives no changes"
            )
            advice = "Follow 'Revisions of 15 digits' in the manual"
            fix = Fix(advice, deployment_of(cluster).subcommand("help", "reference-etcd"))
            problems.append(Finding(Result.WARN, message, [member_id], fix))
    summary = "no watch has had a rounded revision in the last 5 minutes"
    if is_long(cluster.status.get("revision") or 0):
        summary += ", but revisions have 15 digits: read 'help reference-etcd' before using APISIX"
    return problems or passed(summary)


def _early_trims(cluster: Cluster) -> list[Finding]:
    problems = []
    for member_id, document in cluster.documents.items():
        seconds = document["early_trim_age_seconds"]
        if seconds is not None and seconds < _RECENT_TRIM_SECONDS:
            message = (
                f"{member_id} compacted the history early {format_duration(seconds)} ago, for "
                f"lack of disk space; {_reach(cluster)}"
            )
            advice = "Find what filled the disk, or enlarge it. This warning ends after a day"
            fix = Fix(advice, deployment_of(cluster).subcommand("du"))
            problems.append(Finding(Result.WARN, message, [member_id], fix))
    return problems


def _reach(cluster: Cluster) -> str:
    reach = cluster.local["history_reach"]
    if reach["seconds"] is None:
        return "the history has no change with a time yet"
    summary = f"the history reaches back {format_duration(reach['seconds'])}"
    return f"{summary}, to the cluster's first change" if reach["is_complete"] else summary


def _cause(history: dict[str, Any]) -> str:
    if history["share"] is None:
        return ""
    kind = "prefix" if history["is_prefix"] else "key"
    key = f"a {kind} that you may not read"
    if history["key"] is not None:
        text = bytes.fromhex(history["key"]).decode(errors="backslashreplace")
        key = f"the {kind} '{printable(text, _SHOWN_KEY_CHARACTERS)}'"
    return f", and about {history['share']:.0%} of the history are changes of {key}"
