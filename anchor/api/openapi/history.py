"""Describes ``/watch``, ``/history``, ``/diff``, ``/revision``, ``/compact`` and ``/erase``."""

from __future__ import annotations

from anchor.api.openapi import common
from anchor.api.openapi.common import (
    EVENT_STREAM,
    NDJSON,
    array,
    body,
    choice,
    content,
    count,
    flag,
    header,
    nullable,
    operation,
    parameter,
    query,
    record,
    ref,
    response,
    strict,
    text,
    timestamp,
)

_KEY = query("key", text("Selects one key. Excludes `prefix`.", minLength=1))
_SELECTION = (
    _KEY,
    common.PREFIX,
    common.READABLE,
    common.LIMIT,
    query("after", text("The previous page's `next`. Repeat the other parameters.")),
    common.CONSISTENCY,
)
_HEADERS = ("X-Revision", "X-Consistency", "X-Read-As")
_TIME = "2026-03-01T09:30:00.123Z"
_LAST_PAGE = {"restricted": False, "next": None}
_PUT = {"revision": 58, "type": "put", "key": "app/flag"}
_VALUE = {"value": "on", "create_index": 61, "mod_index": 61, "version": 1}
_VALUE |= {"create_revision": 58, "mod_revision": 58}

_WATCH = operation(
    "watch",
    "Stream changes. Each is delivered exactly once and in order. To resume on any node, pass the "
    "last revision that was received completely as `since`.",
    {
        200: response(
            "An endless stream. With `Accept: text/event-stream`, each line is an event's `data`.",
            content(
                {"oneOf": [ref("WatchEvent"), ref("WatchProgress"), ref("WatchError")]},
                _PUT | _VALUE,
                NDJSON,
            )
            | content(text(), 'event: progress\nid: 63\ndata: {"revision":63}\n\n', EVENT_STREAM),
            "X-Revision",
        ),
        **common.HISTORY_ERRORS,
    },
    (
        _KEY,
        common.PREFIX,
        query("since", common.revision("Starts after this revision, instead of now.")),
        query("previous", flag("Adds the value that each change replaced.", default=False)),
        header("Last-Event-ID", text("Replaces `since` in a stream of server-sent events.")),
    ),
)
_HISTORY = operation(
    "listChanges",
    "List past changes, with their time and author. They are ordered by revision and then by key. "
    "A page may be short or empty although more follows.",
    {
        200: response(
            "A page of changes.",
            content(
                ref("ChangePage"),
                {"since": 57, "until": 63, **_LAST_PAGE}
                | {"changes": [{**_PUT, "time": _TIME, "author": "ann", "message": None}]},
            ),
            *_HEADERS,
        ),
        **common.HISTORY_ERRORS,
    },
    (
        query("since", common.point("Lists the changes after this point.")),
        query("until", common.point("Lists the changes up to and including this point.")),
        query("order", choice("`desc` lists the newest first.", "asc", "desc", default="asc")),
        query("values", flag("Adds each change's value and previous value.", default=False)),
        query("expiring", flag("Includes the keys with a TTL or lease.", default=True)),
        *_SELECTION,
    ),
)
_DIFF = operation(
    "diff",
    "List the keys that differ between two points. A page may be short or empty although more "
    "follows.",
    {
        200: response(
            "A page of differences, in key order.",
            content(
                ref("DifferencePage"),
                {"from": 57, "to": 63, **_LAST_PAGE}
                | {"differences": [{"type": "added", "key": "a", "old": None, "new": _VALUE}]},
            ),
            *_HEADERS,
        ),
        **common.HISTORY_ERRORS,
    },
    (
        parameter("query", "from", common.point("The earlier point."), "1h"),
        query("to", common.point("The later point, by default the present.")),
        query("expiring", flag("Includes the keys with a TTL or lease.", default=True)),
        *_SELECTION,
    ),
)
_REVISION = operation(
    "getRevision",
    "Find the revision of a point, and the range of the history.",
    {
        200: response(
            "The revision and when it was made.",
            content(
                record(
                    {"revision": count(), "time": nullable(timestamp()), **common.HISTORY_RANGE}
                ),
                {"revision": 58, "time": _TIME, "oldest_revision": 1, "newest_revision": 58}
                | {"oldest_time": "2026-03-01T08:00:00.000Z", "newest_time": _TIME},
            ),
            *_HEADERS,
        ),
        **common.HISTORY_ERRORS,
    },
    (query("at", common.point("The point, by default the present."), "now"), common.CONSISTENCY),
)
_COMPACT = operation(
    "compact",
    "Discard the history before a revision.",
    {
        200: response(
            "The history was compacted.",
            content(record({"oldest_revision": count()}), {"oldest_revision": 40}),
        ),
        **common.BODY_ERRORS,
        **common.WRITE_ERRORS,
    },
    request_body=body(
        content(strict({"revision": common.revision("The oldest one to keep.")}), {"revision": 1})
    ),
)
_ERASE = operation(
    "erase",
    "Discard the history up to a revision, and remove its values from all members' disks.",
    {
        200: response(
            "The progress. The erasure is complete once `pending` and `missing` are empty.",
            content(
                record(
                    {
                        "index": count(),
                        "oldest_revision": count(),
                        "erased": array(text()),
                        "pending": array(record({"id": text(), "waiting_for": text()})),
                        "missing": common.MISSING,
                    }
                )
            ),
        ),
        **common.BODY_ERRORS,
        **common.WRITE_ERRORS,
    },
    request_body=body(
        content(
            strict(
                {
                    "revision?": common.revision("Starts an erasure up to this one."),
                    "index?": common.revision("Follows the erasure that returned this `index`."),
                },
                minProperties=1,
                maxProperties=1,
            ),
            {"revision": 1},
        )
    ),
)

PATHS = {
    "/watch": {"get": _WATCH},
    "/history": {"get": _HISTORY},
    "/diff": {"get": _DIFF},
    "/revision": {"get": _REVISION},
    "/compact": {"post": _COMPACT},
    "/erase": {"post": _ERASE},
}

_CHANGE = {
    "revision": count(),
    "type": choice("", "put", "delete", "expire"),
    **common.KEY,
    **common.optional(common.VALUE),
    "previous?": ref("Value"),
}
_PAGE = {
    "restricted": flag("Whether the caller's permissions do not cover the selection."),
    "next": nullable(text("The `after` of the next page, or null after the last page.")),
}
SCHEMAS = {
    "WatchEvent": record(
        {**_CHANGE, "more?": flag("Present if more changes of this revision follow.")},
        "A change. Only a put has a value and metadata.",
    ),
    "WatchProgress": record(
        {"revision": count()}, "All changes up to this revision have been sent.", maxProperties=1
    ),
    "WatchError": record(
        {
            "error": text("The error code."),
            "detail": text(),
            "retryable": flag(),
            "before_cluster?": flag(),
            **common.optional(common.HISTORY_RANGE),
        },
        "The last line of a stream that the node ends.",
    ),
    "Change": record(
        {
            **_CHANGE,
            "time": nullable(timestamp()),
            "author": nullable(text("A user, a client's address, `ttl`, or `lease` and its id.")),
            "message": nullable(text()),
            "run?": text("Identifies the run of a command such as `import`, for `undo --run`."),
        },
        "A past change. The value, its metadata and `previous` need `values=true`.",
    ),
    "ChangePage": record(
        {"since": count(), "until": count(), **_PAGE, "changes": array(ref("Change"))}
    ),
    "Difference": record(
        {
            "type": choice("", "added", "removed", "changed"),
            **common.KEY,
            "old": nullable(ref("Value")),
            "new": nullable(ref("Value")),
        }
    ),
    "DifferencePage": record(
        {"from": count(), "to": count(), **_PAGE, "differences": array(ref("Difference"))}
    ),
}
