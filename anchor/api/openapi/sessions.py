"""Describes ``/sessions``, ``/jobs``, ``/locks`` and ``/services``."""

from __future__ import annotations

from anchor.api.kv.listing import MAX_PAGE_SIZE
from anchor.api.openapi import common
from anchor.api.openapi.common import (
    ENCODING,
    array,
    body,
    content,
    count,
    done,
    nullable,
    number,
    operation,
    parameter,
    problem,
    query,
    record,
    ref,
    response,
    strict,
    text,
)
from anchor.api.sessions import DEFAULT_TTL_SECONDS, MAX_TTL_SECONDS
from anchor.conventions import jobs
from anchor.conventions.instance_states import REPLACED, STATES, VERDICTS

_ID = "0000000000500000c5a1d0e79b3f2a41"
_SESSION = parameter("path", "session", common.session_id("The session's id."), _ID)
_OPENED = content(ref("Session"), {"session": _ID, "ttl_seconds": 15})
_UNKNOWN = problem("`session_unknown`, or `session_foreign` for an id from another cluster.")
_TTL = number(
    "The session expires after this long without a write or a keepalive.",
    minimum=1,
    maximum=MAX_TTL_SECONDS,
    default=DEFAULT_TTL_SECONDS,
)
_LISTED = {"session": _ID[:16], "owner": "ann", "ttl_seconds": 15, "seconds_left": 12.3, "keys": 2}
_LOCK_LIMIT = (
    "The most locks in a page. By default, a page ends only at about 16 MiB. Omit this to list all "
    "locks, because the node visits every session for each page."
)
_LINKS = {
    name: {"operationId": name, "parameters": {"session": "$response.body#/session"}}
    for name in ("keepSessionAlive", "closeSession")
}
_LABELS = record(
    {"service": text(), "__meta_anchor_id": text(), "__meta_anchor_since?": text()},
    "Also the metadata. In its names, `.` and `-` become `_`, and `meta_` is put before "
    "`service`, `job`, `instance`, a digit or `__`.",
    additionalProperties=text(),
)
_ROOT = query("prefix", text("The root, or one service's prefix.", default="services/"))
_INSTANCE_STATE = record(
    {
        "service": text(),
        "id": text(),
        "host": text(),
        "port": count(),
        "address": text(),
        "meta": record({}, additionalProperties=text()),
        "state": common.choice(
            "A lost instance no longer reports to the cluster. Once its service has as many "
            "instances as before, it is replaced.",
            *STATES,
            REPLACED,
        ),
        "verdict": common.choice("The verdict on the instance's service.", *VERDICTS),
        "since": nullable(common.timestamp("When the state began, if that is known.")),
        "output": text("The start of the check's output, or the reason for the maintenance."),
    }
)

PATHS = {
    "/services": {
        "get": operation(
            "listServices",
            "List the instances of services, for Prometheus. Malformed values, and keys that the "
            "caller may not read, are omitted.",
            {
                200: response(
                    "A target group for each instance, at one revision and in key order.",
                    content(array(record({"targets": array(text()), "labels": _LABELS}))),
                    *("X-Revision", "X-Consistency"),
                ),
                **common.CLUSTER_ERRORS,
            },
            (_ROOT, common.CONSISTENCY),
        )
    },
    "/services/states": {
        "get": operation(
            "listInstanceStates",
            "List instances with their states. One that is down is included if the caller may "
            "read both its key and its keys below `instance-states/`.",
            {
                200: response(
                    "The instances at one revision, in no particular order.",
                    content(array(_INSTANCE_STATE)),
                    *("X-Revision", "X-Consistency"),
                ),
                **common.CLUSTER_ERRORS,
            },
            (_ROOT, common.CONSISTENCY),
        )
    },
    "/sessions": {
        "get": operation(
            "listSessions",
            "List sessions and etcd leases. An administrator sees all of them, and other users see "
            "their own, and unowned ones whose keys they may read.",
            {
                200: response(
                    "A page of sessions, ordered by id.",
                    content(ref("SessionPage"), {"sessions": [_LISTED], "next": None}),
                    "X-Consistency",
                ),
                **common.CLUSTER_ERRORS,
            },
            (
                query("after", text("The previous page's `next`.", pattern="^([0-9A-Fa-f]{16})?$")),
                common.LIMIT,
                common.CONSISTENCY,
            ),
        ),
        "post": operation(
            "openSession",
            "Open a session. It makes writes safe to retry, and can own keys that end with it.",
            {
                201: response("The session is open.", _OPENED) | {"links": _LINKS},
                **common.BODY_ERRORS,
                **common.WRITE_ERRORS,
            },
            request_body=body(
                content(strict({"ttl_seconds?": _TTL}), {"ttl_seconds": 15}), required=False
            ),
        ),
    },
    "/sessions/{session}/keepalive": {
        "post": operation(
            "keepSessionAlive",
            "Restart a session's TTL.",
            {
                200: response("The session was renewed.", _OPENED),
                404: _UNKNOWN,
                **common.WRITE_ERRORS,
                410: problem("`session_expired` or `removed`."),
            },
            (_SESSION,),
        )
    },
    "/sessions/{session}": {
        "delete": operation(
            "closeSession",
            "Close a session and delete its keys.",
            {
                200: done("The session has ended, now or before."),
                404: _UNKNOWN,
                **common.WRITE_ERRORS,
            },
            (_SESSION, common.MESSAGE),
        )
    },
    "/jobs": {
        "get": operation(
            "listJobs",
            "List the scheduled jobs with their states.",
            {
                200: response(
                    "A page of jobs, ordered by key. It may be empty although more follow.",
                    content(record({"jobs": array(ref("Job")), **common.NEXT_KEY})),
                    *("X-Revision", "X-Applied-Index", "X-Consistency"),
                ),
                **common.CLUSTER_ERRORS,
            },
            (
                query("prefix", text("Selects the names that begin with these bytes."), "jobs/"),
                query("after", text("Starts after this key: the previous page's `next`.")),
                common.READABLE,
                common.LIMIT,
                common.CONSISTENCY,
            ),
        )
    },
    "/locks": {
        "get": operation(
            "listLocks",
            "List the held locks, semaphores and elections.",
            {
                200: response(
                    "A page of locks, ordered by name.",
                    content(record({"locks": array(ref("Lock")), **common.NEXT_KEY})),
                    *("X-Revision", "X-Applied-Index", "X-Consistency"),
                ),
                **common.CLUSTER_ERRORS,
            },
            (
                query("prefix", text("Selects the names that begin with these bytes."), "jobs/"),
                query("after", text("Starts after this name: the previous page's `next`.")),
                common.READABLE,
                query("limit", count(_LOCK_LIMIT, minimum=1, maximum=MAX_PAGE_SIZE)),
                common.CONSISTENCY,
            ),
        )
    },
    "/locks/holders": {
        "get": operation(
            "getLockHolders",
            "Count the holders and waiters of one lock. `key` is the first holder's key.",
            {
                200: response(
                    "The head of the queue.",
                    content(
                        record(
                            {
                                "holders": count(),
                                "waiting": count(),
                                "key": nullable(text()),
                                "key_encoding": nullable(common.ENCODING),
                            }
                        )
                    ),
                ),
                **common.CLUSTER_ERRORS,
            },
            ({**query("name", text("The lock.", minLength=1), "nightly"), "required": True},),
        )
    },
    "/locks/wait": {
        "get": operation(
            "waitForLock",
            "Wait until a key in a lock's queue holds the lock. This does not renew its session.",
            {
                200: response(
                    "A stream of `waiting` lines that ends with `holding`, `gone` or an error.",
                    content(
                        record({"state": text(enum=["waiting", "holding", "gone"])}),
                        {"state": "holding"},
                        common.NDJSON,
                    ),
                ),
                204: response("The key holds the lock already.", {}),
                **common.CLUSTER_ERRORS,
            },
            (
                {
                    **query("key", text("The queue key."), "nightly/00000000000004d2"),
                    "required": True,
                },
                query("heartbeat", common.duration("The interval of the lines; 2 s by default.")),
            ),
        )
    },
}

SCHEMAS = {
    "Session": record(
        {
            "session": common.session_id("The id, which is a secret."),
            "ttl_seconds": number(),
            "mod_revisions?": array(
                count(),
                description="After a keepalive: the `mod_revision` of each attached key, in key "
                "order. It can be a second old, and is omitted for no keys, and for more than 128 "
                "keys or 64 KiB.",
            ),
        }
    ),
    "ListedSession": record(
        {
            "session": common.SESSION_NUMBER,
            "owner": nullable(text("The user who opened it.")),
            "ttl_seconds": number(),
            "seconds_left": number(),
            "keys": nullable(
                count("Null if the keys may include some that the caller cannot read.")
            ),
        }
    ),
    "SessionPage": record(
        {"sessions": array(ref("ListedSession")), "next": common.NEXT_KEY["next"]}
    ),
    "Job": record(
        {
            "name": text(),
            "name_encoding": ENCODING,
            "state": text("The first of these that applies.", enum=list(jobs.STATES)),
            "problem": nullable(text("What is wrong, if the state is a problem.")),
            "note": nullable(text("Why a job without a problem lacks its latest outcome.")),
            "schedule": text("The schedule of the process that last updated the record."),
            "claimed": nullable(common.timestamp("The scheduled time of the latest claim.")),
            "last_success": nullable(common.timestamp("That of the last recorded success.")),
            "last": nullable(ref("FinishedRun")),
            "running": array(ref("UnfinishedRun"), "The oldest first; at most 4."),
            "next": nullable(common.timestamp("The next scheduled time, if it is known.")),
            "due": nullable(common.timestamp("The end of that time's grace period.")),
        }
    ),
    "FinishedRun": record(
        {
            "host": text(),
            "start": common.timestamp(),
            "end": common.timestamp(),
            "exit_code": {"type": "integer"},
            "error": text("Such as `exited with 3`. It is empty after a success."),
        }
    ),
    "UnfinishedRun": record(
        {
            "owner": text("Identifies the process."),
            "host": text(),
            "start": common.timestamp(),
            "seen": common.timestamp("The time of its last heartbeat."),
        }
    ),
    "LockContender": record(
        {
            **common.KEY,
            "value": nullable(text("Null if it is longer than 1 KiB.")),
            "encoding": nullable(ENCODING),
            "token": count("The fencing token."),
            "limit": count("The number of holders that this contender accepts."),
            "ends": ref("Expiry"),
        },
        "A holder or waiter of a lock.",
    ),
    "Lock": record(
        {
            "name": text(),
            "name_encoding": ENCODING,
            "holder": ref("LockContender"),
            "holders": array(ref("LockContender"), "Several for a semaphore, `holder` first."),
            "waiting": array(ref("LockContender"), "In the order of the queue."),
        }
    ),
}
