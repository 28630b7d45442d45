"""Builds a cluster's member list from one node's ``/status``."""

from __future__ import annotations

from typing import Any


def members_in(status: dict[str, Any]) -> list[dict[str, Any]]:
    """Return all members, including the node that reported the status."""
    lag = status.get("replication_lag")
    lags = lag if isinstance(lag, dict) else {}
    members = [dict(peer) for peer in peers_in(status)]
    if not any(member.get("id") == status.get("node_id") for member in members):
        members.insert(0, _own_member(status))
    for member in members:
        if member.get("id") in lags:
            member.setdefault("lag", lags[member["id"]])
    return members


def peers_in(status: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the other members listed in a status."""
    peers = status.get("peers")
    return [peer for peer in peers if isinstance(peer, dict)] if isinstance(peers, list) else []


def _own_member(status: dict[str, Any]) -> dict[str, Any]:
    """Return the member record of the node that reported the status."""
    return {
        "id": status.get("node_id"),
        "role": status.get("role"),
        "connected": True,
        "match_index": status.get("last_log_index"),
        "address": status.get("address"),
        "http_address": status.get("http_address"),
    }
