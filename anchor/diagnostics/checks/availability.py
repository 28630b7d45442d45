"""Checks whether the cluster serves now, and whether it would survive another failure."""

from __future__ import annotations

import itertools
import re
from typing import TYPE_CHECKING

from anchor.conventions.text import counted
from anchor.diagnostics.checks.recovery import wrong_recovery
from anchor.diagnostics.checks.timing import longer_timeout
from anchor.diagnostics.checks.witness import new_witness, restore_redundancy
from anchor.diagnostics.deployments import client_command, deployment_of, start_fix
from anchor.diagnostics.findings import Finding, Fix, Result, listed, passed

if TYPE_CHECKING:
    from anchor.diagnostics.findings import Cluster

BRIEF_SILENCE_MS = 5000  # a busy host can pause a member for seconds


def check_quorum(cluster: Cluster) -> list[Finding]:
    """Fail without a quorum or without a leader that commits; warn if leaders do not last."""
    node_id, unready = cluster.node_id, cluster.local["unready"]
    if "membership" in unready and cluster.status["role"] != "learner":
        fix = _join_fix(cluster)
        message = f"{node_id} does not serve: {unready['membership']}"
        return [Finding(Result.FAIL, message, [node_id], fix, is_provisional=True)]
    down, witness = cluster.down_voters, cluster.witness
    share = f"{len(cluster.voters) - len(down)} of {counted(len(cluster.voters), 'voter')}"
    if cluster.spare_voters < 0:
        remedy = "recover as 'help backups' describes"
        if cluster.status.get("archive"):
            remedy = (
                "restore the archive with 'snapshot restore' if it has later writes than this "
                f"node, and otherwise {remedy}"
            )
        advice = f"Check the network to {listed(down)}. Only if disks are lost, {remedy}. "
        awaited = [i for i in down if witness and i in witness.waiting_for]
        fix = start_fix(cluster, (awaited or down)[0], advice)
        message = f"{node_id} reaches only {share}, which is no quorum"
        if witness and witness.awaited:
            message += f"; it waits for {witness.awaited}"
        elif witness and witness.votes and witness.problem:
            message += f", and {witness.problem}"
        return [Finding(Result.FAIL, message, down, fix)]
    if finding := wrong_recovery(cluster):
        return [finding]
    return _check_leader(cluster, share)


def _check_leader(cluster: Cluster, share: str) -> list[Finding]:
    """``share`` says how many of the voters this node reaches."""
    node_id = cluster.node_id
    if cluster.leader_id is None:
        advice = "Fix the other findings first. If elections time out, all members need"
        message = f"there is no leader, although {node_id} reaches {share}"
        return [
            Finding(Result.FAIL, message, (), longer_timeout(cluster, advice), is_provisional=True)
        ]
    if stall := cluster.documents.get(cluster.leader_id, {}).get("unready", {}).get("commit"):
        fix = Fix(
            "Fix the other findings first. Then see 'The leader cannot commit'",
            deployment_of(cluster).subcommand("help", "troubleshooting"),
        )
        return [Finding(Result.FAIL, stall, [cluster.leader_id], fix, is_provisional=True)]
    if flapping := [i for i, document in cluster.documents.items() if document["is_flapping"]]:
        advice = "Give the members more CPU time, faster disks and a stable network, or else"
        message = f"the leader changes often; {cluster.leader_id} leads for now"
        return [Finding(Result.WARN, message, flapping, longer_timeout(cluster, advice))]
    return passed(f"{cluster.leader_id} leads, and {node_id} reaches {share}")


def _join_fix(cluster: Cluster, advice: str = "") -> Fix:
    return Fix(
        f"{advice}Look the reason up under 'A node does not join'",
        deployment_of(cluster).subcommand("help", "troubleshooting"),
    )


def check_members(cluster: Cluster) -> list[Finding]:
    """Warn about each member that sent no report, and about paths between live members."""
    problems = []
    for member_id, report in cluster.reports.items():
        if not report.error or member_id not in cluster.members:
            continue
        is_alive = member_id in cluster.alive
        if is_alive:
            message = f"{member_id} is connected, but sent no report: {report.detail}"
            advice = f"Read the log of {member_id}. If it hangs, stop it. "
        else:
            address = cluster.members[member_id]["address"]
            reason = report.detail.removeprefix(f"{address}: ")
            message = f"{cluster.node_id} cannot reach {member_id} at {address}: {reason}"
            advice = (
                f"If {member_id} is gone for good, use 'member remove {member_id}'. Otherwise "
                "check the network. "
                if cluster.leader_id  # a removal needs one
                else "Check the network. "
            )
        fix = start_fix(cluster, member_id, advice)
        silent_ms = cluster.peers[member_id].get("last_contact_ms") or 0  # none if it is new
        may_return = is_alive or silent_ms < BRIEF_SILENCE_MS
        problems.append(Finding(Result.WARN, message, [member_id], fix, may_return))
    if not wrong_recovery(cluster):  # A member closes the stream on which it rejects entries.
        problems += _broken_paths(cluster)
    return problems or passed(
        f"{counted(len(cluster.members), 'member responds', 'members respond')}"
    )


def _broken_paths(cluster: Cluster) -> list[Finding]:
    """Return a warning for each live member that some of the others cannot reach."""
    problems = []
    for target in sorted(cluster.alive):
        sources = [
            source
            for source, status in cluster.statuses.items()
            if any(p["id"] == target and not p["connected"] for p in status["peers"])
        ]
        if sources:
            address = cluster.members[target]["address"]
            message = f"{listed(sources)} cannot reach {target} at {address}, although it runs"
            fix = Fix(
                "Check the firewalls and proxies on that path. See 'A path is broken'",
                deployment_of(cluster).subcommand("help", "troubleshooting"),
            )
            members = [target, *sources]
            problems.append(Finding(Result.WARN, message, members, fix, is_provisional=True))
    return problems


def check_spare_members(cluster: Cluster) -> list[Finding]:
    """Warn if the next failure of a voter would stop the cluster."""
    if (spare := cluster.spare_voters) > 0:
        return passed(f"{counted(spare, 'more voter')} may fail")
    if not cluster.voters:
        return passed(f"not checked, because {cluster.node_id} is in no cluster")
    down, witness = cluster.down_voters, cluster.witness
    if witness and witness.matters and not down:
        message = f"a failure can stop the cluster while {witness.problem or witness.exposure}"
        return [Finding(Result.WARN, message, (), restore_redundancy(cluster), not witness.error)]
    learners = [i for i in sorted(cluster.alive) if cluster.members[i]["role"] == "learner"]
    leader = cluster.documents.get(cluster.leader_id or "", {})
    message = "the cluster stops if one more voter fails"
    if down:
        message = message if spare == 0 else "too many voters have failed already"
        fix = start_fix(cluster, down[0])
    elif "membership" in leader.get("unready", {}):  # a restored leader promotes all or none
        fix = _join_fix(cluster, f"{cluster.leader_id} does not serve yet. ")
    elif learners:
        command = client_command(cluster, "member", "promote", learners[0])
        fix = Fix(f"Make the learner {learners[0]} a voter", command)
    elif len(cluster.voters) == 2:
        fix = new_witness(cluster, "Run a third voter on another host, or add a witness. ")
    else:
        fix = _new_voter(cluster, "Run three voters, on separate hosts")
    if not down:
        message = f"with {counted(len(cluster.voters), 'voter')}, any failure stops the cluster"
    return [Finding(Result.WARN, message, down, fix)]


def check_vacancies(cluster: Cluster) -> list[Finding]:
    """Warn if ``--remove-dead-after`` has lowered the number of failures that are tolerated.

    Going from four voters to three does not. It happens if a host is replaced before it is deleted.
    """
    if not (vacancies := _vacancies(cluster)):
        return passed("no automatically removed voter awaits a replacement")
    now, before = len(cluster.voters), len(cluster.voters) + len(vacancies)
    removal = (
        f"{listed(vacancies)} {'was' if len(vacancies) == 1 else 'were'} removed automatically"
    )
    if not cluster.witness and (now - 1) // 2 == (before - 1) // 2:
        return passed(f"{removal}, but {now} voters tolerate as many failures as {before}")
    message = f"{removal} and not replaced, which leaves {now} of {before} voters"
    advice = (
        f"To keep the smaller cluster, use 'member remove {vacancies[0]}'. If {vacancies[0]} runs "
        "again, it asks to rejoin. Otherwise add a voter in its zone"
    )
    return [Finding(Result.WARN, message, vacancies, _new_voter(cluster, advice))]


def _vacancies(cluster: Cluster) -> list[str]:
    """Return the leader's list, which is the most recent, or else this node's."""
    document = cluster.documents.get(cluster.leader_id or "", cluster.local)
    return list(document["vacancies"])


def _new_voter(cluster: Cluster, advice: str) -> Fix:
    stem = re.sub(r"[0-9]+$", "", cluster.node_id)[:60]
    names = (f"{stem}{number}" for number in itertools.count(len(cluster.members) + 1))
    taken = {*cluster.members, *_vacancies(cluster)}
    name = next(name for name in names if name not in taken)
    if cluster.local["certificate"]:
        advice += f". Create a certificate for {name} with 'secure add'"
    return Fix(f"{advice}. To start {name}, run", deployment_of(cluster).add_voter(name))


def check_lag(cluster: Cluster) -> list[Finding]:
    """Warn about members that are seconds behind the leader. A count of entries would not do.

    Under load, a healthy member is thousands of entries behind for a few milliseconds.
    """
    if (leader_id := cluster.leader_id) is None:
        return passed("not checked, because there is no leader")
    if wrong_recovery(cluster):
        return passed("not checked, because the members' logs conflict")
    commit_index = max(each["commit_index"] for each in cluster.statuses.values())
    problems = []
    for member_id, document in cluster.documents.items():
        status = cluster.statuses[member_id]
        behind = commit_index - status["applied_index"]
        if status["leader_id"] is None:
            message = f"{member_id} has no contact with the leader, {leader_id}"
            fix = _reconnect(cluster, member_id, leader_id)
        elif "caught_up" in document["unready"] and behind > 0:
            entries = counted(behind, "entry", "entries")
            message = f"{member_id} is {entries} behind: {document['unready']['caught_up']}"
            fix = _catch_up(cluster, member_id, leader_id)
        else:
            continue
        problems.append(Finding(Result.WARN, message, [member_id], fix, is_provisional=True))
    return problems or passed("no member lags behind the leader")


def _reconnect(cluster: Cluster, member_id: str, leader_id: str) -> Fix:
    advice = f"Open the peer port between {member_id} and {leader_id}"
    peers = cluster.statuses[member_id]["peers"]
    for peer in peers:
        if peer["connected"] and peer["id"] in cluster.voters and peer["id"] != leader_id:
            command = client_command(cluster, "leader", "transfer", peer["id"])
            return Fix(f"{advice}. Until then, let {peer['id']} lead", command)
    deployment = deployment_of(cluster, member_id)
    return Fix(f"{advice}. {deployment.restart_advice} if it stays behind", deployment.restart())


def _catch_up(cluster: Cluster, member_id: str, leader_id: str) -> Fix:
    leader, status = cluster.documents.get(leader_id), cluster.statuses[member_id]
    if (
        leader is not None
        and leader["launch"]["settings"].get("snapshot-rate", "0") != "0"
        and status["last_log_index"] + 1 < cluster.statuses[leader_id]["first_log_index"]
    ):
        deployment = deployment_of(cluster, leader_id)
        advice = f"It waits for a snapshot. {deployment.restart_advice} without the rate limit"
        return Fix(advice, deployment.restart({"snapshot-rate": "0"}))
    deployment = deployment_of(cluster, member_id)
    advice = f"Check the disk, CPU and network of {member_id}. {deployment.restart_advice}"
    return Fix(f"{advice} if it makes no progress", deployment.restart())
