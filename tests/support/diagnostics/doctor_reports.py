"""Reports of healthy members, for tests without a cluster."""

from anchor.cli.parse.launch import describe_launch
from anchor.cli.parse.parser import parse_command_line
from anchor.cli.serve.local_cluster import node_arguments
from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.diagnostics import doctor
from anchor.diagnostics.findings import Cluster
from anchor.node.inspection import Report

IDS = ("node1", "node2", "node3")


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
        "disk": disk | {"quota_bytes": 0, "full": False, "over_quota": False, "free_inodes": None},
        "archive": None, "version": "0.4.0", "protocol_version": NEWEST_PROTOCOL,
        "uptime_seconds": 100.0,
    }  # fmt: skip
    options = {"id": member_id, "dir": f"/data/{member_id}"}
    process = {
        "deployment": "process",
        "program": ["anchor.pyz"],
        "options": options,
        "settings": {},
    }
    return {
        "status": status, "unready": {}, "voters": list(member_ids), "voters_outgoing": [],
        "is_flapping": False, "directory": options["dir"], "fsync_seconds": 0.001,
        "disk_stalls": False, "election_timeout_ms": 1000, "min_round_trip_seconds": {},
        "is_pinned": False, "host": "10.0.0.1", "is_permissive": False,
        "newest_protocol": NEWEST_PROTOCOL, "vacancies": [], "log": {}, "far_seconds": 0.02,
        "is_auth_enabled": False, "alarms": [], "limits": [], "overload": None, "tokens": None,
        "internal_errors": None, "rounding_client": None, "is_witness_local": False,
        "history": None, "history_reach": {"seconds": None, "is_complete": True},
        "early_trim_age_seconds": None,
        "certificate": {"days_left": 800, "is_ca": False, "file": "/n.crt", "ca_directory": None},
        "backup": {"interval_seconds": 3600, "age_seconds": 60, "failures": {}}
        | {"newest": "first", "recipients": "", "keys": "current"}
        | {"directory_errno": None, "choice_problem": ""},
        "launch": launch or process,
        "rollouts": {"is_current": True}, "services": {"is_current": True},
        "jobs": {"is_current": True},
        "received_at": 1000.0, "responded_at": 1000.0,
    }  # fmt: skip


def launch_of(*arguments, **environ):
    plan = parse_command_line(arguments, environ, "anchor.pyz")
    return describe_launch(plan, "anchor.pyz", environ) | {"program": ["anchor.pyz"]}


def launches(deployment):
    if deployment == "local_cluster":
        plan = parse_command_line(
            ["--cluster=3", "--dir=/data", "--backup-to=/b"], {}, "anchor.pyz"
        )
        peers = ["localhost:1", "localhost:2"]
        return [
            launch_of(*node_arguments(each, peers), ANCHOR_SUPERVISED="plain")
            for each in plan.nodes
        ]
    flags = (
        "--host=0.0.0.0",
        "--peers=a:1,b:1",
        "--bootstrap-expect=3",
        "--backup-to=/b",
        "--secure=/secure",
    )
    return [
        launch_of(f"--id={i}", f"--advertise=host-{i}", f"--dir=/data/{i}", *flags)
        | {"deployment": deployment}
        for i in IDS
    ]


def reports_with(changes, started=(None, None, None)):
    """Apply changes such as ``{"node2.status.term": 3}``. ``*`` is all members."""
    documents = {i: healthy_report(i, IDS, launch) for i, launch in zip(IDS, started, strict=True)}
    errors = {}
    for path, value in changes.items():
        member_id, *names = path.split(".")
        if not names:
            errors[member_id] = value
            peers = documents["node1"]["status"]["peers"]
            peers[IDS.index(member_id) - 1]["connected"] = value != "unreachable"
            continue
        for target in documents.values() if member_id == "*" else [documents[member_id]]:
            for name in names[:-1]:
                target = target[name]  # noqa: PLW2901 - descends
            target[names[-1]] = value
    return [
        Report(i, None, errors[i], "why")
        if i in errors
        else Report(i, document, "", "", 999.9, 0.2)
        for i, document in documents.items()
    ]


def problems(changes, started=(None, None, None)):
    findings = doctor.run_checks(Cluster("node1", reports_with(changes, started)))
    return [(name, finding) for name, finding in findings if finding.result]


PAIR = {"*.voters": ["node1", "node2"], "*.status.witness": witness_field()}
