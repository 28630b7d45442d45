"""The members of a cluster, as the status of one of them has them."""

from __future__ import annotations

from typing import Any


def members_in(status: dict[str, Any]) -> list[dict[str, Any]]:
    """Make a list of the members, the node itself among them, of what it says."""
    lag = status.get("replication_lag")
    lags = lag if isinstance(lag, dict) else {}
    members = [dict(peer) for peer in peers_in(status)]
    if not any(member.get("id") == status.get("node_id") for member in members):
        members.insert(0, _itself(status))
    for member in members:
        if member.get("id") in lags:
            member.setdefault("lag", lags[member["id"]])
    return members


def peers_in(status: dict[str, Any]) -> list[dict[str, Any]]:
    """Give the other members."""
    peers = status.get("peers")
    return [peer for peer in peers if isinstance(peer, dict)] if isinstance(peers, list) else []


def _itself(status: dict[str, Any]) -> dict[str, Any]:
    """Describe the node that gave a status as a member of its cluster."""
    return {
        "id": status.get("node_id"),
        "role": status.get("role"),
        "connected": True,
        "match_index": status.get("last_log_index"),
        "address": status.get("address"),
        "http_address": status.get("http_address"),
    }
