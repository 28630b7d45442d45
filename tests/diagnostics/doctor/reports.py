"""Reports of healthy members, for tests without a cluster."""

from anchor.node.diagnostics.doctor.report import UNKNOWN_LAUNCH


def witness_field(**changes):
    """Return the ``witness`` field of a status."""
    return {
        "location": "/nas/witness", "id": "w1", "votes": True, "state": "ok", "error": None,
        "degraded": bool(changes.get("holders")), "holders": [], "waiting_for": [], "version": 2,
        "term": 2,
    } | changes  # fmt: skip


def healthy_report(member_id="node1", member_ids=("node1", "node2", "node3"), launch=None):
    def addresses(name):
        return {"address": f"host-{name}:7001", "http_address": f"host-{name}:8001"}

    peer = {"role": "follower", "connected": True, "last_contact_ms": 1.0}
    disk = {"free_bytes": 9 << 30, "reserve_bytes": 32 << 20, "used_bytes": 1 << 20}
    status = {
        "role": "follower", "term": 2, "leader_id": "node1", **addresses(member_id),
        "commit_index": 10, "applied_index": 10, "first_log_index": 1, "last_log_index": 10,
        "peers": [{"id": i, **peer, **addresses(i)} for i in member_ids if i != member_id],
        "disk": disk | {"quota_bytes": 0, "full": False, "over_quota": False},
        "archive": None, "version": "0.3.0", "protocol_version": 5, "uptime_seconds": 100.0,
    }  # fmt: skip
    options = {"id": member_id, "dir": f"/data/{member_id}"}
    process = {**UNKNOWN_LAUNCH, "options": options, "settings": {}}
    return {
        "status": status, "unready": {}, "voters": list(member_ids), "voters_outgoing": [],
        "is_flapping": False, "directory": options["dir"], "fsync_seconds": 0.001,
        "disk_stalls": False, "election_timeout_ms": 1000, "min_round_trip_seconds": {},
        "is_pinned": False, "host": "10.0.0.1", "is_permissive": False,
        "certificate": {"days_left": 800, "is_ca": False, "file": "/n.crt", "ca_directory": None},
        "backup": {"interval_seconds": 3600, "age_seconds": 60, "failures": {}},
        "launch": launch or process,
        "received_at": 1000.0, "responded_at": 1000.0,
    }  # fmt: skip
