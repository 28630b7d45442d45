"""Checks the speed and the free space of each member's disk, and its quota."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.text import counted
from anchor.conventions.units import format_duration, format_size
from anchor.diagnostics.deployments import deployment_of, local_endpoint, word
from anchor.diagnostics.findings import Finding, Fix, Result, listed, passed
from anchor.storage.disk_space import UNLIMITED_BYTES

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.diagnostics.findings import Cluster
    from anchor.documents.status import Disk

SLOW_SYNC_SECONDS = 0.1  # several times the median of a rotating disk
QUOTA_WARNING_SHARE = 0.9


def check_latency(cluster: Cluster) -> list[Finding]:
    """Warn about slow syncs; fail if one takes an election timeout."""
    problems, measured = [], []
    for member_id, document in cluster.documents.items():
        seconds = document["fsync_seconds"]
        if seconds is not None:
            measured.append(seconds)
        if document["disk_stalls"] or (seconds or 0) * 1000 >= document["election_timeout_ms"]:
            result, state = Result.FAIL, "does not sync within an election timeout"
        elif (seconds or 0) >= SLOW_SYNC_SECONDS:
            result, state = Result.WARN, f"is slow: a sync takes {format_duration(seconds)}"
        else:
            continue
        advice = f"Stop other programs that use this disk, or {_move_to(member_id, 'faster')}"
        fix = Fix(advice, deployment_of(cluster, member_id).move_data())
        message = f"the disk of {member_id} {state}"
        problems.append(Finding(result, message, [member_id], fix, is_provisional=True))
    if not problems and not measured:
        return passed("not checked, because no disk has space for the test")
    slowest = format_duration(max([*measured, 0.0001]))
    return problems or passed(f"a sync takes {slowest} on the slowest disk")


def check_space(cluster: Cluster) -> list[Finding]:
    """Fail if a disk is full; warn if it lacks room for a second reserve or copy of the data."""
    problems = []
    for member_id, document in cluster.documents.items():
        disk = cluster.statuses[member_id]["disk"]
        state = "is full, so it rejects writes" if disk["full"] else "is nearly full"
        result = Result.FAIL if disk["full"] else Result.WARN
        for free, remedy in _shortages(disk):
            message = f"the disk of {member_id} {state}: {free} are free"
            advice = (
                f"{remedy} on the disk of {document['directory']}, "
                f"or {_move_to(member_id, 'larger')}"
            )
            fix = Fix(advice, deployment_of(cluster, member_id).move_data())
            problems.append(Finding(result, message, [member_id], fix))
    least = min(each["disk"]["free_bytes"] for each in cluster.statuses.values())
    if not problems and least >= UNLIMITED_BYTES:
        return passed("the file systems report no limit")
    return problems or passed(f"{format_size(least)} are free on the fullest disk")


def _shortages(disk: Disk) -> Iterator[tuple[str, str]]:
    """Yield what is free and the remedy, for inodes and for bytes if they are short."""
    free_inodes = disk["free_inodes"]  # None if the file system has no fixed number
    lacks_inodes = free_inodes is not None and free_inodes < 2 * disk["reserve_inodes"]
    if free_inodes is not None and lacks_inodes:
        missing = 2 * disk["reserve_inodes"] - free_inodes
        yield f"{free_inodes} inodes", f"Delete {counted(missing, 'file')} of other programs"
    wanted_bytes = disk["reserve_bytes"] + max(disk["reserve_bytes"], disk["used_bytes"])
    if disk["free_bytes"] < wanted_bytes or (disk["full"] and not lacks_inodes):
        missing = wanted_bytes - disk["free_bytes"]
        yield format_size(disk["free_bytes"]), f"Free {format_size(missing)}"


def _move_to(member_id: str, quality: str) -> str:
    return f"stop {member_id} and move its data to a {quality} disk that is mounted at $VOLUME"


def check_quota(cluster: Cluster) -> list[Finding]:
    """Fail if an alarm is activated or a member is over its quota; warn if it is close."""
    if alarms := {kind for each in cluster.documents.values() for kind in each["alarms"]}:
        message = f"a client has activated the {listed(sorted(alarms))} alarm, which stops writes"
        advice = "Find out why, and then run this, with etcdctl's options for any credentials"
        fix = Fix(advice, f"etcdctl --endpoints {word(local_endpoint(cluster))} alarm disarm")
        return [Finding(Result.FAIL, message, list(cluster.documents), fix)]
    disks = {i: cluster.statuses[i]["disk"] for i in cluster.leader_last()}
    shares = {i: d["used_bytes"] / d["quota_bytes"] for i, d in disks.items() if d["quota_bytes"]}
    if not shares:
        return passed("no quota is set")
    tight = [i for i, share in shares.items() if share >= QUOTA_WARNING_SHARE]
    over = [i for i in tight if disks[i]["over_quota"]]
    if not tight:
        return passed(f"the data uses {max(shares.values()):.0%} of the quota")
    member_id = (over or tight)[0]
    disk, deployment = disks[member_id], deployment_of(cluster, member_id)
    message = (
        f"the data of {member_id} uses {shares[member_id]:.0%} of its quota of "
        f"{format_size(disk['quota_bytes'])}{', so it rejects writes of new data' if over else ''}"
    )
    # A power of two, so that members whose estimates differ a little get the same value.
    quota_mib = 1 << (max(each["used_bytes"] for each in disks.values()) * 3 >> 21).bit_length()
    advice = (
        "Delete keys ('du' shows the largest), or raise the quota on each member in turn. "
        f"{deployment.restart_advice}"
    )
    fix = Fix(advice, deployment.restart({"quota-bytes": f"{quota_mib}MiB"}))
    return [Finding(Result.FAIL if over else Result.WARN, message, tight, fix)]
