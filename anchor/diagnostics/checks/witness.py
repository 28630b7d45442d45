"""Checks that every member can use the witness, and that the cluster does not depend on it now.

A problem of the witness is only a warning. If it costs the quorum, that check fails.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.quorum import PENDING, UNKNOWN
from anchor.conventions.text import counted
from anchor.diagnostics.deployments import Variable, client_command, deployment_of, start_fix
from anchor.diagnostics.findings import Finding, Fix, Result, listed, passed

if TYPE_CHECKING:
    from anchor.conventions.quorum import WitnessStatus
    from anchor.diagnostics.findings import Cluster


def check_witness(cluster: Cluster) -> list[Finding]:
    """Warn if the witness fails, is slow, is in use, is useless, or differs from ``--witness``."""
    if (witness := cluster.witness) is None:
        return _unused_flags(cluster) or passed("the cluster has no witness")
    checks = (_failures, _slowness, _degraded, _without_vote, _on_own_disk, _other_flags)
    problems = [finding for check in checks for finding in check(cluster, witness)]
    readers = counted(len(_views(cluster, witness)), "member reads", "members read")
    return problems or passed(f"{readers} the witness at {witness.location}")


def new_witness(cluster: Cluster, preamble: str) -> Fix:
    """Return the fix that adds a witness, or moves it."""
    advice = (
        "Set WITNESS to an S3 URL, a shared directory or a key in another cluster, as "
        "'help witness' describes. "
    )
    fix = deployment_of(cluster).set_witness(Variable("WITNESS"))
    return Fix(preamble + advice + fix.advice, fix.command)


def restore_redundancy(cluster: Cluster) -> Fix | None:
    """Return the fix for a witness that fails, or else for a degraded cluster."""
    if (witness := cluster.witness) is None:
        return None
    findings = _failures(cluster, witness) or _degraded(cluster, witness)
    return findings[0].fix if findings else None


def _views(cluster: Cluster, witness: WitnessStatus) -> dict[str, WitnessStatus]:
    """Return the views of the members that know the current witness."""
    views = cluster.witness_views.items()
    return {member_id: view for member_id, view in views if view and view.id == witness.id}


def _failures(cluster: Cluster, witness: WitnessStatus) -> list[Finding]:
    views, problems = _views(cluster, witness), []
    works_elsewhere = any(not view.problem for view in views.values())
    for state in sorted({view.state for view in views.values() if view.problem}):
        members = [member_id for member_id, view in views.items() if view.state == state]
        view, names = views[members[0]], listed(members)
        message = f"for {names}, {view.diagnosis}"
        if state in {UNKNOWN, "unreachable"}:
            advice = f"Check the network and the credentials of {names}. Or move the witness. "
            fix = new_witness(cluster, advice)
        elif state == PENDING:
            advice = "The leader keeps trying. Correct the cause, and to try now, run"
            fix = Fix(advice, client_command(cluster, "witness", "set", view.location))
        elif state == "fenced":
            advice = f"A recovered cluster replaces this one. Stop {names}, and see 'Recovering' in"
            fix = Fix(advice, deployment_of(cluster).subcommand("help", "backups"))
        elif state == "foreign":
            fix = new_witness(cluster, "Each cluster needs a location of its own. ")
        elif state == "missing" and works_elsewhere:
            advice = f"Give {names} the same storage as the others. Or move the witness. "
            fix = new_witness(cluster, advice)
        else:
            advice = "Find out what changed the record. Then, while all voters are up, replace it"
            fix = Fix(advice, client_command(cluster, "witness", "reset"))
        problems.append(Finding(Result.WARN, message, members, fix, not view.error))
    return problems


def _slowness(cluster: Cluster, witness: WitnessStatus) -> list[Finding]:
    slow = {i: view for i, view in _views(cluster, witness).items() if view.slowness}
    if not slow or witness.problem:
        return []
    message = f"for {listed(slow)}, {witness.slowness}"
    return [Finding(Result.WARN, message, list(slow), new_witness(cluster, "Use faster storage. "))]


def _degraded(cluster: Cluster, witness: WitnessStatus) -> list[Finding]:
    if not witness.degraded or witness.waiting_for:
        return []
    behind = [voter for voter in cluster.voters if voter not in witness.holders]
    if down := cluster.down_voters:
        fix = start_fix(cluster, down[0])
    else:
        advice = "Redundancy returns when all voters have caught up. To see their progress, run"
        fix = Fix(advice, client_command(cluster, "members"))
    message = f"the cluster is degraded: {witness.exposure}"
    return [Finding(Result.WARN, message, behind, fix, is_provisional=not down)]


def _without_vote(cluster: Cluster, witness: WitnessStatus) -> list[Finding]:
    if witness.matters:
        return []
    voters = counted(len(cluster.voters), "voter")
    message = f"the witness has no vote, because there is no tie to break with {voters}"
    advice = "Unless the number of voters will be even again, remove the witness"
    fix = Fix(advice, client_command(cluster, "witness", "remove"))
    return [Finding(Result.WARN, message, (), fix)]


def _on_own_disk(cluster: Cluster, witness: WitnessStatus) -> list[Finding]:
    hosts = [
        member_id
        for member_id, document in cluster.documents.items()
        if document["is_witness_local"] and document["launch"]["deployment"] != "local_cluster"
    ]
    if not hosts or not witness.votes:
        return []
    message = f"{witness.location} is on a local disk of {listed(hosts)}, and fails with that host"
    fix = new_witness(cluster, "Move the witness to a third place. ")
    return [Finding(Result.WARN, message, hosts, fix)]


def _flags(cluster: Cluster) -> dict[str, str]:
    """Return each member's ``--witness``, in the order for a rolling restart."""
    settings = {i: cluster.documents[i]["launch"]["settings"] for i in cluster.leader_last()}
    return {i: each["witness"] for i, each in settings.items() if each.get("witness")}


def _other_flags(cluster: Cluster, witness: WitnessStatus) -> list[Finding]:
    problems = []
    for member_id, location in _flags(cluster).items():
        if location != witness.location:
            message = (
                f"--witness {location} on {member_id} has no effect: the cluster's witness is "
                f"{witness.location}"
            )
            deployment = deployment_of(cluster, member_id)
            advice = f"Use 'witness set' to move it. Or else: {deployment.restart_advice}"
            fix = Fix(advice, deployment.restart({"witness": witness.location}))
            problems.append(Finding(Result.WARN, message, [member_id], fix))
    return problems


def _unused_flags(cluster: Cluster) -> list[Finding]:
    flags, problems = _flags(cluster), []
    for location in sorted(set(flags.values())) if cluster.voters else ():
        members = [member_id for member_id in flags if flags[member_id] == location]
        message = (
            f"--witness {location} is set on {listed(members)}, but the cluster has no witness"
        )
        advice = "Remove the flag, or add the witness, which shows the reason if it fails"
        fix = Fix(advice, client_command(cluster, "witness", "set", location))
        problems.append(Finding(Result.WARN, message, members, fix, is_provisional=True))
    return problems
