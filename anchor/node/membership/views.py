"""The response bodies of ``GET /members`` and ``GET /leader``, and why there is no leader."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.node.membership.promotion import is_caught_up
from anchor.raft import Role
from anchor.replica.errors import NoLeader

if TYPE_CHECKING:
    from anchor.documents.members import Leader, Member, Members
    from anchor.documents.members import Role as RoleName
    from anchor.node.membership.coordinator import ChangeCoordinator
    from anchor.raft import Raft


def members_view(coordinator: ChangeCoordinator, cluster_id: str) -> Members:
    """Return this node's current configuration as a JSON object.

    Only the leader knows the other members' progress; on other nodes those fields are null.
    """
    raft = coordinator.raft
    configuration = raft.configuration
    return {
        "node_id": raft.id,
        "cluster_id": cluster_id,
        "leader_id": raft.leader_id,
        "term": raft.term,
        "configuration_index": raft.configuration_index,
        "committed": raft.configuration_index <= raft.commit_index,
        "voters": sorted(configuration.voters),
        "voters_outgoing": sorted(configuration.voters_outgoing),
        "learners": sorted(configuration.learners),
        "vacancies": list(configuration.vacancies),
        "members": [
            _member_view(coordinator, member_id) for member_id in sorted(configuration.members)
        ],
    }


def _member_view(coordinator: ChangeCoordinator, member_id: str) -> Member:
    raft = coordinator.raft
    member = raft.configuration.members[member_id]
    is_local, is_leader = member_id == raft.id, raft.role is Role.LEADER
    progress = raft.progress.get(member_id)
    match_index = raft.log.persisted_index if is_local else None
    if progress is not None:
        match_index = progress.match_index
    view: Member = {
        "id": member_id,
        "address": member.address,
        "http_address": member.http_address,
        "voter": raft.configuration.has_vote(member_id),
        "becomes_voter": member.promote,
        "role": role_of(raft, member_id),
        "connected": is_local or coordinator.transport.connected(member_id),
        "match_index": match_index,
        "lag": raft.last_log_index - match_index if is_leader and match_index is not None else None,
        "caught_up": (is_local or is_caught_up(coordinator.raft, member_id)) if is_leader else None,
    }
    if member.next_address:
        view["next_address"] = member.next_address
    return view


def role_of(raft: Raft, member_id: str) -> RoleName:
    """Return a member's role as far as this node knows it."""
    if raft.is_removed and member_id == raft.id:
        return "removed"
    is_known = member_id in raft.configuration.members
    if not is_known or (member_id == raft.id and not raft.is_member_of(raft.configuration)):
        # A new node learns of its leader before it has a configuration that contains it. Its
        # configuration may also still contain the incarnation that it replaces.
        return "joining"
    if member_id in raft.configuration.learners:
        return "learner"
    if member_id == raft.id:
        return raft.role.value
    return Role.LEADER.value if member_id == raft.leader_id else Role.FOLLOWER.value


def missing_voters_reason(coordinator: ChangeCoordinator) -> str:
    """Return the error text for a request that finds no leader, or "" if there is a leader.

    It names members, so only authenticated callers may see it.
    """
    raft = coordinator.raft
    if raft.leader_id is not None:
        return ""
    others = sorted({*raft.configuration.voters, *raft.configuration.voters_outgoing} - {raft.id})
    missing = [each for each in others if not coordinator.transport.connected(each)]
    cause = f": {raft.id} cannot reach {' or '.join(missing)}" if missing else ""
    return f"no leader was known in time{cause}; an administrator can run 'doctor' for details"


def leader_view(raft: Raft) -> Leader:
    """Return the leader known to this node as a JSON object. Raises NoLeader."""
    leader_id = raft.leader_id
    if leader_id is None:
        raise NoLeader("no leader is known here")
    member = raft.configuration.members.get(leader_id)
    return {
        "leader_id": leader_id,
        "http_address": member.http_address if member is not None else "",
        "term": raft.term,
    }
