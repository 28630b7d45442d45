"""The response body of ``GET /status``."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from anchor.node.membership.views import role_of
from anchor.raft import Role

if TYPE_CHECKING:
    from anchor.documents.status import Backup, Peer, Status
    from anchor.node.monitoring.view import NodeView


def build_status(node: NodeView, version: str, uptime_seconds: float) -> Status:
    """Return the node's status."""
    raft = node.raft
    local = node.membership.local
    snapshot, taken_at = node.snapshots.newest, node.snapshots.taken_at
    status: Status = {
        "node_id": raft.id,
        "role": role_of(raft, raft.id),
        "term": raft.term,
        "commit_index": raft.commit_index,
        "leader_id": raft.leader_id,
        "peers": [_peer(node, member_id) for member_id in _other_member_ids(node)],
        "replication_lag": _replication_lag(node),
        "cluster_id": node.membership.cluster_id,
        # Set if the node seems to belong to another cluster; its member list is then wrong too.
        "wrong_cluster": node.membership.single_node.reason or None,
        "applied_index": node.machine.applied_index,
        "last_log_index": raft.last_log_index,
        "first_log_index": node.log.first_index(),
        "snapshot_index": snapshot.last_included_index if snapshot else 0,
        "snapshot_time": None if snapshot is None or taken_at is None else _timestamp(taken_at),
        "address": local.address,
        "http_address": local.http_address,
        "http_addr": local.http_address,
        "digest": node.machine.digest.hex(),
        "revision": node.machine.revision,
        "oldest_revision": node.machine.compacted,
        "sessions": node.machine.session_count,
        "watchers": node.watches.count,
        "disk": node.space.status(),
        "backup": _backup(node),
        "archive": node.archiver.status(),
        "requests": node.stats.requests.status(),
        "protocol_version": raft.committed_configuration.protocol_version,
        "version": version,
        "uptime_seconds": round(uptime_seconds, 3),
    }
    if raft.role is Role.LEADER and (stall := node.stats.commit_stall.reason):
        status["commit_stall"] = stall
    if witness := node.witness_status():
        status["witness"] = witness
    return status


def _timestamp(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="seconds")


def _backup(node: NodeView) -> Backup:
    """Describe the newest backup in this node's backup directory, and any current failure."""
    newest, failure = node.backups.newest, str(node.backups.failures) or None
    if newest is None:
        return {"time": None, "age_seconds": None, "size_bytes": None, "failure": failure}
    return {
        "time": _timestamp(newest.started_at),
        "age_seconds": round(time.time() - newest.started_at),
        "size_bytes": newest.size_bytes,
        "failure": failure,
    }


def _other_member_ids(node: NodeView) -> list[str]:
    return sorted(node.raft.configuration.members.keys() - {node.raft.id})


def _peer(node: NodeView, member_id: str) -> Peer:
    member = node.raft.configuration.members[member_id]
    progress = node.raft.progress.get(member_id)
    return {
        "id": member_id,
        "role": role_of(node.raft, member_id),
        "connected": node.transport.connected(member_id),
        "last_contact_ms": _ms(node.transport.silent_seconds(member_id)),
        "round_trip_ms": _ms(node.stats.round_trip_seconds(member_id)),
        # Only the leader knows the other members' progress.
        "match_index": progress.match_index if progress is not None else None,
        "address": member.address,
        "http_address": member.http_address,
    }


def _ms(seconds: float | None) -> float | None:
    return None if seconds is None else round(1000 * seconds, 3)


def _replication_lag(node: NodeView) -> dict[str, int]:
    raft = node.raft
    if raft.role is not Role.LEADER:
        return {}
    return {
        member_id: raft.last_log_index - raft.progress[member_id].match_index
        for member_id in _other_member_ids(node)
        if member_id in raft.progress
    }
