"""Checks the age of the newest backup, the lag of continuous backup, and that it restores."""

from __future__ import annotations

import errno
from operator import itemgetter
from typing import TYPE_CHECKING, Any

from anchor.conventions.units import format_duration
from anchor.diagnostics.deployments import Variable, client_command, deployment_of, word
from anchor.diagnostics.findings import Finding, Fix, Result, passed

if TYPE_CHECKING:
    from anchor.diagnostics.findings import Cluster

GRACE_SECONDS = 600.0  # the time that a backup may take, and a standby's wait before it steps in
CHECK_GRACE_SECONDS = 3600.0  # the time that a restore check may take
MAX_KEPT = 100_000
MAX_ARCHIVE_LAG_SECONDS = 60.0  # as in the alert rules
_REPAIRING_FLAGS = {
    "command": ("backup-then", "BACKUP_THEN", "a command that works"),
    "encryption": ("backup-recipient", "BACKUP_RECIPIENT", "the public key of the backups"),
}


def check_backups(cluster: Cluster) -> list[Finding]:
    """Warn without scheduled backups or if the newest is overdue; fail if they fail.

    Fail too while the keys of the current recipients cannot restore the latest point.
    """
    backups = {i: each["backup"] for i, each in cluster.documents.items() if each["backup"]}
    if not backups:
        deployment = deployment_of(cluster, cluster.leader_last()[0])
        advice = (
            "All members need a location, so set BACKUP_TO to a directory or s3://BUCKET/PREFIX. "
            f"{deployment.restart_advice}"
        )
        fix = Fix(advice, deployment.restart({"backup-to": Variable("BACKUP_TO")}))
        return [Finding(Result.WARN, "no backups are scheduled", list(cluster.documents), fix)]
    if problems := [
        Finding(
            Result.WARN if step == "retention" else Result.FAIL,
            f"on {member_id}, {failure}",
            [member_id],
            _repair(cluster, member_id, step),
        )
        for member_id, backup in backups.items()
        for step, failure in backup["failures"].items()
    ]:
        return problems
    if problems := _check_keys(cluster, backups):
        return problems
    # With a directory of its own, only the member that makes the backups sees them.
    ages = [each["age_seconds"] for each in backups.values() if each["age_seconds"] is not None]
    if ages:
        interval = max(backup["interval_seconds"] for backup in backups.values())
        message = f"the newest backup is {format_duration(min(ages))} old"
        if min(ages) <= interval + max(interval, GRACE_SECONDS):
            return _check_choice(cluster, backups) or passed(message)
        message += f", although one is due every {format_duration(interval)}"
    else:
        uptime = max(cluster.statuses[i]["uptime_seconds"] for i in backups)
        if uptime <= GRACE_SECONDS:
            return passed("the first backup is due")
        message = f"there is no backup after {format_duration(uptime)}"
    member_id = min(backups)  # it is the first in line
    deployment = deployment_of(cluster, member_id)
    advice = f"If /events shows no backup in progress, one may hang. {deployment.restart_advice}"
    return [Finding(Result.WARN, message, [member_id], Fix(advice, deployment.restart()))]


def _check_choice(cluster: Cluster, backups: dict[str, Any]) -> list[Finding]:
    """Warn if a restore needs an option to find this cluster."""
    if not (members := [i for i, each in backups.items() if each["choice_problem"]]):
        return []
    message = f"a restore may need a choice: {backups[members[0]]['choice_problem']}"
    deployment = deployment_of(cluster, members[0])
    advice = (
        "Move the files of the other histories elsewhere, or set BACKUP_TO to a location for this "
        f"cluster alone. {deployment.restart_advice}"
    )
    fix = Fix(advice, deployment.restart({"backup-to": Variable("BACKUP_TO")}))
    return [Finding(Result.WARN, message, members, fix)]


def _check_keys(cluster: Cluster, backups: dict[str, Any]) -> list[Finding]:
    """Ask the members that have seen the newest backup."""
    if len({each["recipients"] for each in backups.values()}) > 1:
        message = "the members have different recipients, so a restore may need all their keys"
        deployment = deployment_of(cluster, min(backups))
        advice = f"Give all members the same --backup-recipient. {deployment.restart_advice}"
        return [Finding(Result.FAIL, message, list(backups), Fix(advice, deployment.restart()))]
    listed = [each for each in backups.values() if each["age_seconds"] is not None]
    newest = min(listed, key=itemgetter("age_seconds"))["newest"] if listed else None
    keys = {i: each["keys"] for i, each in backups.items() if each["newest"] == newest}
    if not (members := [i for i, each in keys.items() if each != "current"]):
        return []
    if "other" in keys.values():
        result, message = Result.FAIL, "the latest point was backed up for other recipients"
    else:
        result, message = Result.WARN, "it is not known yet which keys restore the latest point"
    deployment = deployment_of(cluster, min(members))
    advice = (
        "Keep the earlier keys. A full backup for the current recipients starts automatically. "
        f"{deployment.restart_advice} if /events shows none"
    )
    return [Finding(result, message, members, Fix(advice, deployment.restart()))]


def _repair(cluster: Cluster, member_id: str, step: str) -> Fix:
    deployment = deployment_of(cluster, member_id)
    if step in _REPAIRING_FLAGS:
        flag, variable, value = _REPAIRING_FLAGS[step]
        advice = f"Set {variable} to {value}. {deployment.restart_advice}"
        return Fix(advice, deployment.restart({flag: Variable(variable)}))
    if step == "location":
        advice = "Mount the storage, or bring the backups back. Only if they are gone for good, run"
        return Fix(advice, client_command(cluster, "backup", "confirm"))
    if step == "retention":
        advice = (
            "Allow deletions. Or let a lifecycle rule delete old objects, and keep the node from "
            f"trying. {deployment.restart_advice}"
        )
        return Fix(advice, deployment.restart({"backup-keep": str(MAX_KEPT)}))
    document = cluster.documents[member_id]
    cause = document["backup"]["directory_errno"]
    location = document["launch"]["settings"].get("backup-to")
    if cause == errno.ENOENT and location:
        advice = f"On the host of {member_id}, mount the directory, or create it as the node's user"
        return Fix(advice, f"mkdir -p {word(location)}")
    if cause == errno.ENODEV:  # from ``mounts.check_mounted``
        return Fix(f"On the host of {member_id}, mount the storage", "sudo mount -a")
    advice = f"Repair the location, or set BACKUP_TO to another one. {deployment.restart_advice}"
    return Fix(advice, deployment.restart({"backup-to": Variable("BACKUP_TO")}))


def check_archive(cluster: Cluster) -> list[Finding]:
    """Warn if uploads fail or lag; fail if they fail and the archive is a minute behind."""
    statuses = cluster.statuses
    archives = {i: status["archive"] for i, status in statuses.items() if status["archive"]}
    if not archives:
        return passed("continuous backup is off")
    # A member that does not upload learns of the uploads late.
    freshest = min(archives, key=lambda i: archives[i]["lag_seconds"])
    lag_seconds = archives[freshest]["lag_seconds"]
    is_late = lag_seconds > MAX_ARCHIVE_LAG_SECONDS
    message = f"the archive is {format_duration(lag_seconds)} behind"
    if failing := [i for i, archive in archives.items() if archive["failure"]]:
        fix = _repair(cluster, failing[0], "archive")
        message = f"on {failing[0]}, {archives[failing[0]]['failure']}"
        return [Finding(Result.FAIL if is_late else Result.WARN, message, failing, fix)]
    if awaited := archives[freshest]["waiting_for"]:
        message += f"; it waits for {awaited}"
    if not is_late:
        return passed(message if lag_seconds or awaited else "the archive is up to date")
    deployment = deployment_of(cluster, freshest)
    advice = f"Fix the other findings first. {deployment.restart_advice} if the lag still grows"
    return [Finding(Result.WARN, message, list(archives), Fix(advice, deployment.restart()))]


def check_restore(cluster: Cluster) -> list[Finding]:
    """Fail if the last test restore failed; warn if none has passed for too long."""
    statuses = cluster.statuses
    archives = {i: archive for i, status in statuses.items() if (archive := status["archive"])}
    checks = {i: check for i, each in archives.items() if (check := each.get("restore_check"))}
    if not checks:
        return passed("no restore check is scheduled")
    if failing := [i for i, check in checks.items() if check["failure"]]:
        advice = "The next full backup replaces damaged objects. To see what can be restored, run"
        location = cluster.documents[failing[0]]["launch"]["settings"].get("backup-to", "LOCATION")
        fix = Fix(
            advice, deployment_of(cluster, failing[0]).subcommand("snapshot", "info", location)
        )
        message = f"the archive does not restore: {checks[failing[0]]['failure']}"
        return [Finding(Result.FAIL, message, failing, fix)]
    if done := [(age, c) for c in checks.values() if (age := c["age_seconds"]) is not None]:
        seconds, newest = min(done, key=itemgetter(0))
        limit = newest["interval_seconds"] + CHECK_GRACE_SECONDS
        ago = f"{format_duration(seconds)} ago"
        message = f"{ago}, {newest['note']}" if newest["note"] else f"a restore succeeded {ago}"
    else:
        seconds, limit = max(statuses[i]["uptime_seconds"] for i in checks), CHECK_GRACE_SECONDS
        message = f"no restore check has finished in the first {format_duration(seconds)}"
    if seconds <= limit:
        return passed(message)
    deployment = deployment_of(cluster, min(checks))
    advice = f"Fix the other findings first. {deployment.restart_advice} if no check follows"
    fix = Fix(advice, deployment.restart())
    return [Finding(Result.WARN, f"a restore check is overdue: {message}", list(checks), fix)]
