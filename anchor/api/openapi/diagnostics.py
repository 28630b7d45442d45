"""Describes ``/du``, ``/top``, ``/slow``, ``/applications`` and ``/doctor``."""

from __future__ import annotations

from anchor.api.admin import du, top
from anchor.api.openapi import common
from anchor.api.openapi.common import (
    ENCODING,
    KEY,
    MISSING,
    Json,
    array,
    choice,
    content,
    count,
    flag,
    nullable,
    number,
    operation,
    query,
    record,
    ref,
    response,
    text,
    timestamp,
)
from anchor.diagnostics import applications
from anchor.node.recorders.load_window import SLOT_SECONDS, WINDOW_SECONDS


def _limit(description: str, default: int, maximum: int) -> Json:
    return query("limit", count(description, minimum=1, maximum=maximum, default=default))


PATHS = {
    "/du": {
        "get": operation(
            "getDiskUsage",
            "Count keys and bytes per sub-prefix. It reads all keys with the prefix that the "
            "caller may read, at one revision.",
            {
                200: response("The usage.", content(ref("DiskUsage")), "X-Consistency"),
                **common.CLUSTER_ERRORS,
            },
            (
                common.PREFIX,
                query("separator", text("Ends a sub-prefix.", minLength=1, default="/")),
                _limit("The most rows in each list.", du.DEFAULT_LIMIT, du.MAX_LIMIT),
                common.CONSISTENCY,
            ),
        )
    },
    "/top": {
        "get": operation(
            "getLoad",
            "Rank the busiest keys, prefixes and clients of all members.",
            {200: response("The recent load that the caller may see.", content(ref("Load")))},
            (
                common.PREFIX,
                query(
                    "seconds",
                    count(
                        "How far back to count.",
                        minimum=SLOT_SECONDS,
                        maximum=WINDOW_SECONDS,
                        default=WINDOW_SECONDS,
                    ),
                ),
                _limit("The most rows in each ranking.", top.DEFAULT_LIMIT, top.MAX_LIMIT),
            ),
        )
    },
    "/slow": {
        "get": operation(
            "listSlowRequests",
            "List the recent requests of all members that took longer than `--slow-threshold`.",
            {200: response("The requests, newest first.", content(ref("SlowRequests")))},
            (_limit("The most requests.", 100, 1000),),
        )
    },
    "/applications": {
        "get": operation(
            "summarizeApplications",
            "Summarize the rollouts, jobs and services that the caller may read. It uses this "
            "node's copy of the keys.",
            {200: response("The topics, the worst first.", content(ref("Applications")))},
        )
    },
    "/doctor": {
        "get": operation(
            "examineCluster",
            "Check the cluster for problems. It needs no leader.",
            {200: response("The findings, whatever they are.", content(ref("Examination")))},
            (query("reports", flag("Adds the reports that were checked.", default=False)),),
        )
    },
}

_PREFIX = {"prefix": text(), "prefix_encoding?": ENCODING}
_RESTRICTED = flag("Whether the caller may not read all of these keys.")
_SIZE = {"keys": count(), "bytes": count("The size of the keys and their current values.")}
_STORAGE = {
    "node_id": text(),
    "disk_bytes": count("The data directory: the state, the log, snapshots and other files."),
    "state_bytes": count("Keys and history, compressed."),
    "log_bytes": count(),
    "snapshot_bytes": count("Without the files that snapshots share with the state."),
    "other_bytes": count(),
    "history_bytes": count("Before compression."),
    "history_revisions": count(),
    "free_bytes": count(),
    "quota_bytes": count("0 for no quota."),
    "quota_used_bytes": count("What counts against the quota."),
}
_DISK_USAGE = {
    **_PREFIX,
    "separator": text(),
    "separator_encoding?": ENCODING,
    "revision": count(),
    "restricted": _RESTRICTED,
    **_SIZE,
    "children": array(
        {"oneOf": [record({**_PREFIX, **_SIZE}), record({**KEY, **_SIZE})]},
        "The sub-prefixes, and the keys that are in none, largest first.",
    ),
    "other": record({"children": count(), **_SIZE}, "The children that are not listed."),
    "largest_keys": array(record({**KEY, "bytes": count()})),
    "storage": nullable(record(_STORAGE, "Of this node. Needs the permission to see the state.")),
}

_API = choice("", "http", "grpc", "etcd-json")
_COUNTS = {
    name: count()
    for name in ("requests", "reads", "writes", "bytes", "read_bytes", "written_bytes")
}
_BUSY_KEY = {
    **KEY,
    "is_prefix": flag("Whether it is the prefix of a listing, range or watch."),
    "truncated": flag("Whether only the start of the key is shown."),
}
_CLIENT = {"client": nullable(text("Its address.")), "user": nullable(text()), "api": _API}
_WATCHER = {"member": text(), "behind_seconds": number(), "behind_revisions": count()}


def _rankings(row: str) -> Json:
    return record({"by_requests": array(ref(row)), "by_bytes": array(ref(row))})


_LOAD = {
    "seconds": number("The period that the counts cover."),
    "exact": flag("False if the counts are estimates from samples."),
    "restricted": _RESTRICTED,
    "members": array(text(), "The members whose load is included."),
    "missing": MISSING,
    "total": nullable(record(_COUNTS, "Needs the permission to see the state, like `clients`.")),
    "keys": _rankings("KeyLoad"),
    "prefixes": _rankings("PrefixLoad"),
    "clients": nullable(_rankings("ClientLoad")),
    "watchers": array(record(_BUSY_KEY | _CLIENT | _WATCHER), "The watchers that are behind."),
}

_STAGES = ("queueing", "replication", "disk", "apply", "sending")
_SLOW_REQUEST = {
    "time": timestamp(),
    "member": text(),
    "api": _API,
    "operation": text("A method and route, or the name of an etcd call."),
    **common.optional({**KEY, **_PREFIX, "range_end": text(), "range_end_encoding": ENCODING}),
    "status": text("An HTTP or gRPC status, or `disconnected`."),
    "failed": flag(),
    "client?": text("Its address."),
    "user?": text(),
    "total_ms": number(),
    "stages_ms": record({stage: number() for stage in _STAGES}, "They add up to `total_ms`."),
}
_SLOW_MEMBER = {
    "id": text(),
    "threshold_ms": number("0 if the member records no slow requests."),
    "count": count("Its slow requests since it started."),
}

_RESULT = choice("", "pass", "warn", "fail")
_FINDING = {
    "check": text("A stable name. A check has one finding for each of its problems."),
    "result": _RESULT,
    "members": array(text(), "The members that it concerns."),
    "message": text(),
    "advice": nullable(text("What to do.")),
    "command": nullable(text("The shell command that does it.")),
}
_EXAMINATION = {
    "result": _RESULT | {"description": "The worst result of any finding."},
    "node_id": text("The node that responded."),
    "missing": MISSING,
    "findings": array(ref("Finding")),
    "reports?": {"type": "object", "description": "For people. Its fields may change."},
}

_TOPIC = {
    "topic": choice("", "rollouts", "jobs", "services"),
    "result": choice(
        "`unknown` and `denied` mean that an incomplete search has found no problem. "
        "`neutral` means that there is no problem, but no item, or one that was not seen to work.",
        *applications.RESULTS,
    ),
    "summary": text("A few words for people, such as `2 rollouts failed`."),
    "detail": text("For people: some of the names, what was searched, or why that was incomplete."),
}

SCHEMAS = {
    "DiskUsage": record(_DISK_USAGE),
    "Load": record(_LOAD),
    "KeyLoad": record(_BUSY_KEY | _COUNTS),
    "PrefixLoad": record(_PREFIX | _COUNTS),
    "ClientLoad": record(_CLIENT | _COUNTS),
    "SlowRequest": record(_SLOW_REQUEST, "Keys that the caller may not read are omitted."),
    "SlowRequests": record(
        {
            "requests": array(ref("SlowRequest")),
            "members": array(record(_SLOW_MEMBER)),
            "missing": MISSING,
        }
    ),
    "Finding": record(_FINDING),
    "Applications": record({"topics": array(record(_TOPIC))}),
    "Examination": record(_EXAMINATION),
}
