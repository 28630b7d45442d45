"""Derives a cluster's health from the statuses of its members. This module is pure.

A member is up if it responded, even without its status, or if the leader is connected to it. A
voter that is up counts towards the quorum unless the leader cannot reach it. A leader that did not
respond is no leader for the clients of this node, so a failure shows before the next election.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.conventions.quorum import combine_witness, count_quorum, parse_witness
from anchor.conventions.text import counted, joined
from anchor.node.inspection import UNREACHABLE, documents_of, missing_members

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from anchor.conventions.quorum import Quorum, WitnessStatus
    from anchor.documents.members import Member, Members
    from anchor.documents.status import Cluster, ClusterMember, ClusterWitness, Health, Status
    from anchor.node.inspection import Report

MAX_HEALTHY_LAG = 1000  # log entries
_NOT_SERVING = frozenset({"joining", "removed"})


def describe_cluster(local: Members, reports: Sequence[Report]) -> Cluster:
    """Return the body of ``GET /cluster``. ``local`` is this node's ``GET /members``."""
    statuses: dict[str, Status] = documents_of(reports)
    responded = {each.member_id for each in reports if each.error != UNREACHABLE}
    term = max([local["term"], *(status["term"] for status in statuses.values())])
    leader_id = _leader_id(statuses, responded, term)
    leader = statuses.get(leader_id or "")
    members = [
        _describe_member(each, statuses.get(each["id"]), leader, responded=each["id"] in responded)
        for each in local["members"]
    ]
    cut_off = {peer["id"] for peer in leader["peers"] if not peer["connected"]} if leader else set()
    voting = {each["id"] for each in members if each["up"] and each["role"] not in _NOT_SERVING}
    voting -= cut_off
    local_first = sorted(statuses, key=lambda i: i != local["node_id"])
    views = {i: parse_witness(statuses[i].get("witness")) for i in local_first}
    voter_sets = local["voters"], local["voters_outgoing"]
    witness = combine_witness(views, voting & {i for ids in voter_sets for i in ids}, leader_id)
    quorum = count_quorum(voter_sets, voting, witness, has_leader=leader_id is not None)
    problems = [problem for each in members if (problem := _problem(each, cut_off))]
    health, summary = _verdict(
        leader_id, len(members), problems, quorum, witness if witness and witness.matters else None
    )
    cluster: Cluster = {
        "node_id": local["node_id"],
        "cluster_id": local["cluster_id"],
        "leader_id": leader_id,
        "term": term,
        "health": health,
        "summary": summary,
        "voters": quorum.voters,
        "voters_up": quorum.up,
        "quorum": quorum.needed,
        "fault_tolerance": max(0, quorum.spare),
        "members": members,
        "missing": missing_members(reports),
    }
    if witness:
        cluster["witness"] = _describe_witness(witness)
    return cluster


def _describe_witness(witness: WitnessStatus) -> ClusterWitness:
    return {
        "location": witness.location,
        "votes": witness.votes,
        "state": witness.state,
        "error": witness.error or None,
        "degraded": witness.degraded,
        "holders": list(witness.holders),
        "waiting_for": list(witness.waiting_for),
    }


def _leader_id(statuses: Mapping[str, Status], responded: set[str], term: int) -> str | None:
    """Return the leader of the term, if it responded and does not deny being the leader."""
    for status in statuses.values():
        leader_id = status["leader_id"]
        if status["term"] == term and leader_id in responded:
            own = statuses.get(leader_id)
            if own is None or own["leader_id"] == leader_id:
                return leader_id
    return None


def _describe_member(
    member: Member, status: Status | None, leader: Status | None, *, responded: bool
) -> ClusterMember:
    member_id, lag, is_up = member["id"], None, responded
    if leader is not None:
        peer = next((each for each in leader["peers"] if each["id"] == member_id), None)
        is_connected = peer is not None and peer["connected"]
        is_up = responded or is_connected
        if leader["node_id"] == member_id:
            lag = 0
        elif is_connected or (peer and peer["match_index"]):  # or the leader never reached it
            lag = leader["replication_lag"].get(member_id)
    return {
        "id": member["id"],
        "address": member["address"],
        "http_address": member["http_address"],
        "voter": member["voter"],
        "up": is_up,
        "role": (status or member)["role"] if is_up else None,
        "lag": lag,
        "status": status,
    }


def _problem(member: ClusterMember, cut_off: set[str]) -> str:
    """Return a clause about the member's most severe problem, or "" if it has none."""
    status = member["status"]
    conditions = {
        "is down": not member["up"],
        "was removed": member["role"] == "removed",
        "is joining": member["role"] == "joining",
        "is cut off from the leader": member["id"] in cut_off,
        "cannot commit writes": status and status.get("commit_stall"),
        "is over its quota": status and status["disk"].get("over_quota"),
        "is out of disk space": status and status["disk"].get("full"),
        "is catching up": (member["lag"] or 0) > MAX_HEALTHY_LAG,
    }
    return next((f"{member['id']} {text}" for text, applies in conditions.items() if applies), "")


def _verdict(
    leader_id: str | None,
    member_count: int,
    problems: list[str],
    quorum: Quorum,
    witness: WitnessStatus | None,
) -> tuple[Health, str]:
    """Return the health and one sentence about it. ``witness`` is None unless it matters."""
    voters, up, _, spare = quorum
    if not voters:
        return "no_cluster", "This node is not in a cluster yet."
    available = f"{up} of {counted(voters, 'voter')} {'is' if up == 1 else 'are'} up"
    if spare < 0:
        return "no_quorum", f"There is no quorum: {available}, and {_obstacle(quorum, witness)}."
    if leader_id is None:
        return "no_leader", f"There is no leader: {available}, and writes wait for an election."
    more = "more " if problems else ""
    tolerance = counted(spare, f"{more}voter") if spare else f"no {more}voter{'s' * bool(more)}"
    if witness:
        problems = [*problems, *filter(None, (witness.problem, witness.exposure))]
    if problems:
        return "degraded", f"{leader_id} leads, but {joined(problems)}; {tolerance} may fail."
    if member_count == 1:
        return "healthy", f"{leader_id} is up and is the only member."
    everything = f"All {member_count} members{' and the witness' if witness else ''}"
    return "healthy", f"{everything} are up and {leader_id} leads; {tolerance} may fail."


def _obstacle(quorum: Quorum, witness: WitnessStatus | None) -> str:
    if witness and witness.awaited:
        return f"the cluster waits for {witness.awaited}"
    reason = f" because {witness.problem}" if witness and witness.problem else ""
    return f"writes need {quorum.needed}{reason}"
