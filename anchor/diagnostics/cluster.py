"""Derives a cluster's health from the statuses of its members. This module is pure.

A member is up if it responded, even without its status, or if the leader is connected to it. A
voter that is up counts towards the quorum unless the leader cannot reach it. A leader that did not
respond is no leader for the clients of this node, so a failure shows before the next election.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.conventions.quorum import combine_witness, count_quorum, parse_witness
from anchor.conventions.text import counted, joined
from anchor.node.inspection import UNREACHABLE, missing_members

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from anchor.conventions.quorum import Quorum, WitnessStatus
    from anchor.node.inspection import Document, Report

MAX_HEALTHY_LAG = 1000  # log entries
_NOT_SERVING = frozenset({"joining", "removed"})
_WITNESS_FIELDS = ("location", "votes", "state", "error", "degraded", "holders", "waiting_for")


def describe_cluster(local: Mapping[str, Any], reports: Sequence[Report]) -> dict[str, object]:
    """Return the body of ``GET /cluster``. ``local`` is this node's ``GET /members``."""
    statuses = {each.member_id: each.document for each in reports if each.document is not None}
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
    return {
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
        **({"witness": _describe_witness(witness)} if witness else {}),
        "members": members,
        "missing": missing_members(reports),
    }


def _describe_witness(witness: WitnessStatus) -> dict[str, object]:
    fields = {name: getattr(witness, name) for name in _WITNESS_FIELDS}
    return fields | {"error": witness.error or None}


def _leader_id(statuses: Mapping[str, Document], responded: set[str], term: int) -> str | None:
    """Return the leader of the term, if it responded and does not deny being the leader."""
    for status in statuses.values():
        leader_id: str = status["leader_id"]
        if status["term"] == term and leader_id in responded:
            own = statuses.get(leader_id)
            if own is None or own["leader_id"] == leader_id:
                return leader_id
    return None


def _describe_member(
    member: Mapping[str, Any], status: Document | None, leader: Document | None, *, responded: bool
) -> Document:
    member_id, lag, is_up = member["id"], None, responded
    if leader is not None:
        peer = {each["id"]: each for each in leader["peers"]}.get(member_id, {})
        is_up = responded or peer.get("connected", False)
        if leader["node_id"] == member_id:
            lag = 0
        elif peer.get("connected") or peer.get("match_index"):  # or the leader never reached it
            lag = leader["replication_lag"].get(member_id)
    return {
        **{name: member[name] for name in ("id", "address", "http_address", "voter")},
        "up": is_up,
        "role": (status or member)["role"] if is_up else None,
        "lag": lag,
        "status": status,
    }


def _problem(member: Document, cut_off: set[str]) -> str:
    """Return a clause about the member's most severe problem, or "" if it has none."""
    disk = member["status"]["disk"] if member["status"] else {}
    conditions = {
        "is down": not member["up"],
        "was removed": member["role"] == "removed",
        "is joining": member["role"] == "joining",
        "is cut off from the leader": member["id"] in cut_off,
        "cannot commit writes": "commit_stall" in (member["status"] or {}),
        "is over its quota": disk.get("over_quota"),
        "is out of disk space": disk.get("full"),
        "is catching up": (member["lag"] or 0) > MAX_HEALTHY_LAG,
    }
    return next((f"{member['id']} {text}" for text, applies in conditions.items() if applies), "")


def _verdict(
    leader_id: str | None,
    member_count: int,
    problems: list[str],
    quorum: Quorum,
    witness: WitnessStatus | None,
) -> tuple[str, str]:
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
