"""Describes ``/kv/{key}``, ``/kv`` and ``/syntax``."""

from __future__ import annotations

from anchor.api.openapi import common
from anchor.api.openapi.common import (
    BINARY,
    ENCODING,
    KEY,
    METADATA,
    NDJSON,
    RAFT_HEADERS,
    VALUE,
    array,
    body,
    content,
    count,
    done,
    flag,
    header,
    nullable,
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
from anchor.conventions import packed_pages

_BYTES = text(format="binary")
_KEY = parameter(
    "path",
    "key",
    text(
        "The key: up to 4 KiB of any bytes, percent-encoded. It may contain `/`. Behind a proxy "
        "that normalizes paths, write `/kv/?key={key}` instead.",
        minLength=1,
    ),
    "app/flag",
)
_REVISION = query("revision", common.revision("Reads the state at this revision. Excludes `at`."))
_AT = query("at", common.point("Reads the state at this point."))
_IF_MATCH = header("If-Match", text('Requires one of these ETags, such as `"57"`, or any for `*`.'))
_FAILED = problem("`precondition_failed`: the condition does not hold.", "ETag", "X-Replayed")
_READ_HEADERS = (*RAFT_HEADERS, "X-Consistency", "X-Read-As")
_METADATA_EXAMPLE = {"mod_index": 75, "version": 2, "create_revision": 44, "mod_revision": 58}
_KEY_EXAMPLE = {"key": "app/flag", "key_encoding": "utf-8", **_METADATA_EXAMPLE}

_READ_PARAMETERS = (
    _KEY,
    _REVISION,
    _AT,
    query(
        "wait", common.duration("Waits for a change, up to 10 min. Excludes `revision` and `at`.")
    ),
    query("since", common.revision("With `wait`: any change after this revision ends the wait.")),
    common.CONSISTENCY,
    _IF_MATCH,
    header("If-None-Match", text("Gets 304 while the key has one of these ETags.")),
)
_READ_RESPONSES = {
    # If JSON were listed too, generated clients would request it and return it as the value.
    200: response(
        "The value. With `Accept: application/json`, the body is instead a "
        "[KeyValue](#/components/schemas/KeyValue), which includes the metadata.",
        content(_BYTES, "on", BINARY),
        *("ETag", *_READ_HEADERS),
    ),
    304: response("The key still has the ETag in `If-None-Match`.", {}, "ETag", *_READ_HEADERS),
    404: problem("`not_found`: the key does not exist.", *_READ_HEADERS),
    412: _FAILED,
    **common.HISTORY_ERRORS,
}
_WRITE_HEADERS = (
    _IF_MATCH,
    header("If-None-Match", text("Requires that the key does not exist.", enum=["*"])),
    *common.EXACTLY_ONCE,
    common.MESSAGE,
)
_PUT = operation(
    "putKey",
    "Write a key. The body is the value, whatever its Content-Type, up to `--max-value-bytes`. "
    "A write without `ttl` or `session` makes the key permanent.",
    {
        200: done("The write is durable on a majority.", "ETag", "X-Replayed", *RAFT_HEADERS),
        412: _FAILED,
        **common.BODY_ERRORS,
        **common.SESSION_WRITE_ERRORS,
    },
    (_KEY, query("ttl", common.TTL), query("session", common.ATTACH), *_WRITE_HEADERS),
    body(content(_BYTES, "on", BINARY), required=False),
)

_LIST = operation(
    "listKeys",
    "List or export keys. A page is a consistent snapshot in byte order, and may be short or empty "
    "although more keys follow. With `Accept: application/x-ndjson`, the response is a stream of "
    "all permanent keys with their values, and only `prefix`, `revision` and `at` are allowed. "
    f"The binary media type `{packed_pages.MEDIA_TYPE}` is reserved for anchor's own client.",
    {
        200: response(
            "A page of keys, or an export.",
            content(
                ref("KeyPage"),
                {
                    "entries": [{**_KEY_EXAMPLE, "size_bytes": 2}],
                    "next": None,
                    "next_encoding": None,
                },
            )
            | content(ref("PutLine"), {"key": "app/flag", "value": "on"}, NDJSON),
            *_READ_HEADERS,
        ),
        **common.HISTORY_ERRORS,
    },
    (
        common.PREFIX,
        query("after", text("Starts after this key: the previous page's `next`.")),
        common.LIMIT,
        query("delimiter", text("Groups the keys that contain this after the prefix.")),
        query("contains", text("Selects the keys that contain this. Excludes `delimiter`.")),
        query("values", flag("Adds the values. A page then ends after 1 MiB.", default=False)),
        query("progress", flag("Lets a slow historical read report its progress.", default=False)),
        common.READABLE,
        _REVISION,
        _AT,
        common.CONSISTENCY,
    ),
)
_IMPORT = operation(
    "importKeys",
    "Import keys. The lines are applied in order while they arrive, and not atomically. An error "
    "reports the progress in `lines_done` and `lines_unknown`.",
    {
        200: response(
            "All lines were applied.",
            content(
                record({"lines_done": count(), "deleted": count("The number of delete lines.")}),
                {"lines_done": 2, "deleted": 1},
            ),
            *RAFT_HEADERS,
        ),
        415: problem("`unsupported_media_type`: the body is not `application/x-ndjson`."),
        501: problem("`not_implemented`: an import cannot be conditional or idempotent."),
        **common.BODY_ERRORS,
        **common.SESSION_WRITE_ERRORS,
    },
    (common.MESSAGE,),
    body(
        content(
            {"oneOf": [ref("PutLine"), ref("DeleteLine")]}, {"key": "app/a", "value": "1"}, NDJSON
        ),
        required=False,
    ),
)
_DELETED = {
    "deleted": count("The number of keys that this request deleted."),
    "revision": count(),
    "next": nullable(text("The first key that remains. Repeat the request until it is null.")),
    "next_encoding": nullable(ENCODING),
}
_DELETE_PREFIX = operation(
    "deletePrefix",
    "Delete keys by prefix. One request deletes up to 10,000 keys and 16 MiB, atomically. Give "
    "either `prefix` or `all=true`.",
    {
        200: response(
            "The keys were deleted.",
            content(
                record(_DELETED),
                {"deleted": 12, "revision": 59, "next": None, "next_encoding": None},
            ),
            *("X-Replayed", *RAFT_HEADERS),
        ),
        **common.SESSION_WRITE_ERRORS,
    },
    (
        common.PREFIX | {"example": "old/"},
        query("all", flag("Deletes all keys.", default=False)),
        *common.EXACTLY_ONCE,
        common.MESSAGE,
    ),
)

_EDIT = strict(
    {
        "key": text("Its suffix names the format: `.json`, `.yaml`, `.yml` or `.toml`."),
        "value": text("The new value, of at most 256 KiB."),
        "previous?": text("The value that it replaces, of at most 256 KiB."),
    }
)
_PARSE_ERROR = record(
    {
        "format": common.choice("", "JSON", "YAML", "TOML"),
        "line": count("From 1."),
        "column": count("From 1, in characters."),
        "message": text(),
    }
)
_REVIEW = record(
    {
        "error": nullable(_PARSE_ERROR),
        "warning": nullable(text("Why an editor should ask before it saves the value.")),
    }
)
_CHECK_SYNTAX = operation(
    "checkSyntax",
    "Check the syntax of an edited value. No key is read or written.",
    {
        200: response(
            "The result, also for an invalid value.",
            content(_REVIEW, {"error": None, "warning": "the value is no longer a number"}),
        ),
        **common.BODY_ERRORS,
        503: problem("`overloaded`: too many checks are waiting."),
    },
    request_body=body(content(_EDIT, {"key": "app/pool", "value": "54x", "previous": "54"})),
)

PATHS = {
    "/kv/{key}": {
        "get": operation(
            "getKey",
            "Read a key. It can also be read at a past point, or after its next change.",
            _READ_RESPONSES,
            _READ_PARAMETERS,
        ),
        "head": operation(
            "headKey",
            "Read a key's ETag and size.",
            {
                status: {name: part for name, part in each.items() if name != "content"}
                for status, each in _READ_RESPONSES.items()
            },
            _READ_PARAMETERS,
        ),
        "put": _PUT,
        "post": _PUT | {"operationId": "postKey", "summary": "Write a key, exactly as PUT does"},
        "delete": operation(
            "deleteKey",
            "Delete a key.",
            {
                200: done(
                    "The key is gone, or did not exist.", "X-Deleted", "X-Replayed", *RAFT_HEADERS
                ),
                412: _FAILED,
                **common.SESSION_WRITE_ERRORS,
            },
            (_KEY | {"example": "app/old"}, *_WRITE_HEADERS),
        ),
    },
    "/kv": {"get": _LIST, "post": _IMPORT, "delete": _DELETE_PREFIX},
    "/syntax": {"post": _CHECK_SYNTAX},
}

_LISTED = {**KEY, **METADATA, "size_bytes": count("The size of the value.")}
_ONLY_WITH_VALUES = {"create_index?": _LISTED.pop("create_index"), "value?": text()}
SCHEMAS = {
    "KeyValue": record({**KEY, **VALUE}, "A key with its value and metadata."),
    "ListedKey": record(
        {**_LISTED, **_ONLY_WITH_VALUES, "encoding?": ENCODING},
        "A key. `value`, `encoding` and `create_index` need `values=true`.",
    ),
    "CommonPrefix": record(
        {"prefix": text(), "key_encoding": ENCODING}, "A group of keys, up to the delimiter."
    ),
    "KeyPage": record(
        {
            "entries": array({"oneOf": [ref("ListedKey"), ref("CommonPrefix")]}),
            **common.NEXT_KEY,
            "progress?": {
                "type": "number",
                "description": "With `progress=true`, the fraction of the history that the node "
                "has read so far. The page is then empty; repeat the request on the same node.",
            },
        }
    ),
    "PutLine": strict(
        {
            "key": text(minLength=1),
            "key_encoding?": ENCODING,
            "value": text(),
            "encoding?": ENCODING,
            "ttl?": common.TTL,
            "session?": common.ATTACH,
        },
        "A line of an import or export that writes a key.",
    ),
    "DeleteLine": strict(
        {"delete": text("The key.", minLength=1), "key_encoding?": ENCODING},
        "A line of an import that deletes a key.",
    ),
}
