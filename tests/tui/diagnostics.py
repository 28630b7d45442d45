"""Documents of the diagnostics' routes."""

from anchor.reports.load_test import Plan


def counts(requests, writes, read_bytes, written_bytes):
    return {
        "requests": requests, "reads": requests - writes, "writes": writes,
        "bytes": read_bytes + written_bytes, "read_bytes": read_bytes,
        "written_bytes": written_bytes,
    }  # fmt: skip


def ranked(*rows):
    return {"by_requests": [*rows], "by_bytes": sorted(rows, key=lambda row: -row["bytes"])}


def finding(check, result, message, advice=None, command=None):
    return {
        "check": check,
        "result": result,
        "message": message,
        "advice": advice,
        "command": command,
    }


def slow_request(second, operation, stages, **fields):
    names = "queueing", "replication", "disk", "apply", "sending"
    return {
        "time": f"2026-03-01T12:00:{second:02}.412Z", "member": "node2", "api": "http",
        "operation": operation, "status": "200", "failed": False, "total_ms": sum(stages),
        "stages_ms": dict(zip(names, stages, strict=True)), **fields,
    }  # fmt: skip


def phase(latencies_ms, histogram):
    requests = sum(histogram.values())
    return {
        "requests": requests, "errors": 0, "seconds": 3.0, "per_second": requests / 3,
        "last_error": None,
        "latency_ms": dict(zip(("p50", "p90", "p99", "p999", "max"), latencies_ms, strict=True)),
        "histogram": [{"up_to_ms": ms, "count": count} for ms, count in histogram.items()],
    }  # fmt: skip


PLAN = {"plan": {"prefix": "anchor-bench-5f1c09e27ab4/", **Plan(b"x" * 26).fields()}}
RESULT = {
    **PLAN,
    "writes": phase((1.7, 2.6, 4.4, 12.5, 14.0),
                    {1.5: 6100, 2: 14_000, 3: 5200, 5: 900, 7: 0, 10: 4, 15: 30}),
    "reads": phase((0.42, 0.61, 0.88, 0.95, 0.99),
                   {0.3: 9000, 0.5: 71_000, 0.7: 22_000, 1: 3100}),
    "error": None,
    "cleaned_up": True,
}  # fmt: skip
KEY = {"is_prefix": False, "truncated": False}

DOCUMENTS = {
    "/doctor": {"result": "fail", "missing": [], "findings": [
        finding("quorum", "pass", "node2 leads, and 3 of 3 voters respond"),
        finding("clock_skew", "warn", "the clock of node3 is 42 s ahead of the other members",
                "On the host of node3, synchronize the clock", "sudo timedatectl set-ntp true"),
        finding("disk_space", "fail", "the disk of node1 is full", "Find the largest prefixes",
                "anchor.pyz du --endpoints 10.0.0.1:8001,10.0.0.2:8001,10.0.0.3:8001 --limit 100"),
    ]},
    "/du": {
        "prefix": "/registry/", "restricted": False, "keys": 1520, "bytes": 5_301_200,
        "children": [
            {"prefix": "/registry/pods/", "keys": 1200, "bytes": 4_800_000},
            {"key": "L3JlZ2lzdHJ5L/8bWzJK", "key_encoding": "base64", "keys": 1, "bytes": 1200},
        ],
        "other": {"children": 12, "keys": 319, "bytes": 500_000},
        "largest_keys": [{"key": "/registry/pods/default/web", "bytes": 91_000}],
        "storage": {
            "node_id": "node2", "disk_bytes": 26_200_000, "state_bytes": 3_100_000,
            "log_bytes": 6_200_000, "snapshot_bytes": 100_000, "other_bytes": 16_800_000,
            "history_bytes": 2_400_000, "history_revisions": 900, "free_bytes": 80 << 30,
            "quota_bytes": 0,
        },
    },
    "/top": {
        "seconds": 10.0, "exact": False, "restricted": False, "members": ["node1", "node2"],
        "missing": [{"id": "node3", "error": "unreachable", "detail": "no response within 2 s"}],
        "total": counts(9020, 1000, 2_080_000, 10_000),
        "keys": ranked({"key": "app/config", **KEY, **counts(9000, 1000, 80_000, 10_000)},
                       {"key": "jobs/", **KEY, "is_prefix": True, **counts(20, 0, 2_000_000, 0)}),
        "prefixes": ranked({"prefix": "app/", **counts(9000, 1000, 80_000, 10_000)}),
        "clients": ranked({"client": "10.0.0.7", "user": "ann", "api": "grpc",
                           **counts(9020, 1000, 2_080_000, 10_000)}),
        "watchers": [{"key": "app/", **KEY, "member": "node2", "client": "10.0.0.9", "user": None,
                      "api": "http", "behind_seconds": 12.5, "behind_revisions": 340}],
    },
    "/slow": {
        "requests": [
            slow_request(9, "PUT /kv/{key}", (0.3, 101.2, 710.5, 0.3, 0.1), key="config/db",
                         client="10.0.0.7", user="ann"),
            slow_request(4, "Range", (20, 1, 0, 900, 450), prefix="/registry/", api="grpc"),
            slow_request(1, "POST /txn", (5000, 0, 0, 0, 0), status="503", failed=True),
        ],
        "members": [{"id": "node2", "threshold_ms": 500, "count": 7}],
        "missing": [],
    },
    "/bench": PLAN,
    "/bench stream": [PLAN, RESULT],
}  # fmt: skip
