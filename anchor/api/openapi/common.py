"""The headers, parameters, errors and fields that several areas of the API share."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.api.kv.listing import MAX_PAGE_SIZE
from anchor.api.openapi.errors import ERRORS
from anchor.conventions import durations
from anchor.node.consistency import Consistency
from anchor.settings import MAX_MESSAGE_BYTES

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


Json = dict[str, Any]

JSON, NDJSON = "application/json", "application/x-ndjson"
BINARY, EVENT_STREAM = "application/octet-stream", "text/event-stream"


def _schema(kind: str, description: str, keywords: Mapping[str, object]) -> Json:
    return {"type": kind, **({"description": description} if description else {}), **keywords}


def text(description: str = "", **keywords: object) -> Json:
    """Return the schema of a string."""
    return _schema("string", description, keywords)


def choice(description: str, *values: str, **keywords: object) -> Json:
    """Return the schema of a string that is one of these values."""
    return text(description, enum=[*values], **keywords)


def timestamp(description: str = "") -> Json:
    """Return the schema of an RFC 3339 time."""
    return text(description, format="date-time")


def count(description: str = "", **keywords: object) -> Json:
    """Return the schema of an integer that is not negative and may need 64 bits."""
    return _schema("integer", description, {"format": "int64", "minimum": 0, **keywords})


def number(description: str = "", **keywords: object) -> Json:
    """Return the schema of any number."""
    return _schema("number", description, keywords)


def flag(description: str = "", **keywords: object) -> Json:
    """Return the schema of a boolean."""
    return _schema("boolean", description, keywords)


def array(items: Json, description: str = "", **keywords: object) -> Json:
    """Return the schema of a list."""
    return _schema("array", description, {"items": items, **keywords})


def record(fields: Mapping[str, Json], description: str = "", **keywords: object) -> Json:
    """Return the schema of an object. A ``?`` after a field's name makes it optional.

    Other fields are allowed, because later versions add fields to responses.
    """
    required = [name for name in fields if not name.endswith("?")]
    properties = {name.removesuffix("?"): schema for name, schema in fields.items()}
    keywords = {
        "properties": properties,
        **({"required": required} if required else {}),
        **keywords,
    }
    return _schema("object", description, keywords)


def strict(fields: Mapping[str, Json], description: str = "", **keywords: object) -> Json:
    """Like ``record``, for an object in a request, in which unknown fields are rejected."""
    return record(fields, description, additionalProperties=False, **keywords)


def nullable(schema: Json) -> Json:
    """Return the schema that also allows null."""
    if "type" not in schema:
        return {"anyOf": [schema, {"type": "null"}]}
    values = {"enum": [*schema["enum"], None]} if "enum" in schema else {}
    return {**schema, "type": [schema["type"], "null"], **values}


def ref(name: str) -> Json:
    """Return a reference to a schema in some area's ``SCHEMAS``."""
    return {"$ref": f"#/components/schemas/{name}"}


def parameter(location: str, name: str, schema: Json, example: object = None) -> Json:
    """Return a parameter with the schema's description. A ``?`` marks an optional name."""
    rest = dict(schema)
    return {
        "name": name.removesuffix("?"),
        "in": location,
        "description": rest.pop("description"),
        "required": not name.endswith("?"),
        "schema": rest,
        **({} if example is None else {"example": example}),
    }


def query(name: str, schema: Json, example: object = None) -> Json:
    """Return an optional query parameter."""
    return parameter("query", f"{name}?", schema, example)


def header(name: str, schema: Json, example: object = None) -> Json:
    """Return an optional request header."""
    return parameter("header", f"{name}?", schema, example)


def content(schema: Json, example: object = None, media_type: str = JSON) -> Json:
    """Return one representation of a body. Combine several with ``|``."""
    return {media_type: {"schema": schema, **({} if example is None else {"example": example})}}


def body(representations: Json, *, required: bool = True) -> Json:
    """Return a request body."""
    return {"required": required, "content": representations}


def response(description: str, representations: Json, *headers: str) -> Json:
    """Return a response. ``headers`` are names in ``common.HEADERS``."""
    references = {name: {"$ref": f"#/components/headers/{name}"} for name in headers}
    parts = {"description": description, "headers": references, "content": representations}
    return {name: part for name, part in parts.items() if part}


def done(description: str, *headers: str) -> Json:
    """Return a response whose body is ``OK``."""
    return response(description, content(text(), "OK", "text/plain"), *headers)


def problem(description: str, *headers: str) -> Json:
    """Return an error response."""
    return response(
        description, content(ref("Problem"), None, "application/problem+json"), *headers
    )


def operation(
    name: str,
    explanation: str,
    responses: Mapping[int, Json],
    parameters: Sequence[Json] = (),
    request_body: Json | None = None,
) -> Json:
    """Return an operation. The explanation's first sentence becomes its summary."""
    summary, _, description = explanation.partition(". ")
    parts = {
        "operationId": name,
        "summary": summary.removesuffix("."),
        "description": description,
        "parameters": [*parameters],
        "requestBody": request_body,
        "responses": {str(status): responses[status] for status in responses},
    }
    return {key: part for key, part in parts.items() if part}


MAX_INTEGER = 2**63 - 1
_CODES = "\n".join(f"- {s} `{code}`: {why}" for s in ERRORS for code, why in ERRORS[s].items())
_LEVELS = [level.value for level in Consistency]

HEADERS = {
    "ETag": text("The key's `mod_index`, in quotes.", pattern='^"[0-9]+"$'),
    "X-Revision": count("The store's revision that the response reflects."),
    "X-Applied-Index": count("The last log entry that this node has applied."),
    "X-Raft-Leader": text("The leader known to this node, or empty."),
    "X-Raft-Term": count("This node's Raft term."),
    "X-Consistency": choice("The consistency of the read.", *_LEVELS),
    "X-Read-As": text("Each age and time in the query, as the node read it."),
    "X-Deleted": choice("Present if a deletion found no key.", "0"),
    "X-Removed": choice("Present if the node knew no such member, so nothing was removed.", "0"),
    "X-Replayed": choice("Present if this is the stored response to an earlier attempt.", "true"),
    "X-Warning": text("A problem that does not make the node unready, such as a dead voter."),
    "Content-Disposition": text("A file name for the download."),
    "Retry-After": count("The seconds to wait, if the request can be retried."),
    "WWW-Authenticate": choice("The authentication scheme.", "Bearer"),
}
RAFT_HEADERS = ("X-Revision", "X-Applied-Index", "X-Raft-Leader", "X-Raft-Term")


def duration(description: str) -> Json:
    """Return the schema of a duration."""
    units = "A number of seconds, or numbers with `ms`, `s`, `m`, `h`, `d` or `w`, as in `1h30m`."
    return text(f"{description} {units}", pattern=f"^(?:{durations.PATTERN})$")


def point(description: str) -> Json:
    """Return the schema of a point in history."""
    forms = "A revision, an age such as `10m` or `now`, or an ISO 8601 time."
    return text(f"{description} {forms}", minLength=1)


def revision(description: str) -> Json:
    """Return the schema of a revision in a request."""
    return count(description, minimum=1)


def session_id(description: str) -> Json:
    """Return the schema of a session's full id."""
    return text(description, pattern="^[0-9A-Fa-f]{32}$")


TTL = duration("The key expires this long after the write: 1 s to 8760 h. Excludes `session`.")
ATTACH = session_id("The key is deleted when this session ends. Excludes `ttl`.")
PREFIX = query("prefix", text("Selects the keys that begin with these bytes."), "app/")
LIMIT = query(
    "limit",
    count("The most items in a page.", minimum=1, maximum=MAX_PAGE_SIZE, default=MAX_PAGE_SIZE),
)
READABLE = query(
    "readable",
    flag("Omits the keys that the caller may not read, instead of failing.", default=False),
)
CONSISTENCY = header(
    "X-Consistency",
    choice(
        "`linearizable` sees every acknowledged write. `lease` does so too if no clock runs much "
        "faster than another, and saves a round trip. `stale` needs no leader.",
        *_LEVELS,
        default="linearizable",
    ),
)
MESSAGE = header(
    "X-Message",
    text(
        f"The reason, for the history: {MAX_MESSAGE_BYTES} bytes of percent-encoded UTF-8 at most."
    ),
    "Enable the new checkout",
)
EXACTLY_ONCE = (
    header(
        "Idempotency-Key",
        text(
            "Makes the write safe to retry on any node for ten minutes. Visible ASCII; spaces and "
            "commas only inside quotes. Excludes `X-Session`.",
            minLength=1,
            maxLength=255,
        ),
    ),
    header("X-Session", session_id("Makes the write safe to retry. Requires `X-Sequence`.")),
    header("X-Sequence", count("The write's number in its session, from 1.", minimum=1)),
    header("X-Acked", count("Releases the session's stored responses up to this number.")),
)


INVALID = problem("The request is invalid; `detail` says why.")
BODY_ERRORS = {413: problem("`value_too_large` or `body_too_large`.")}
CLUSTER_ERRORS = {
    410: problem("`removed`: this node is no longer a member. Use another node."),
    503: problem(
        "There is no leader, or the node cannot serve now. Nothing was done.", "Retry-After"
    ),
    504: problem("`timeout`: the request did not finish in time."),
}
HISTORY_ERRORS = {
    **CLUSTER_ERRORS,
    410: problem("`compacted`: the point is before the retained history. Or `removed`."),
}
WRITE_ERRORS = {
    **CLUSTER_ERRORS,
    504: problem("`commit_unknown`: the write may or may not have been applied."),
    507: problem("`disk_full` or `quota_exceeded`. Deletes still work."),
}
SESSION_WRITE_ERRORS = {
    **WRITE_ERRORS,
    404: problem("A session that the request names never existed in this cluster."),
    409: problem("`sequence_gap`, `session_full`, or `sequence_forgotten`: it was applied before."),
    410: problem("`session_expired`, `key_session_expired` or `removed`."),
    422: problem("`idempotency_key_reused` or `sequence_reused`, for a different request."),
}


ENCODING = ref("Encoding")
KEY = {"key": text(), "key_encoding?": ENCODING}
METADATA = {
    "create_index": count("The `mod_index` of the write that created the key."),
    "mod_index": count("Its ETag: the log index of its last write, or higher after a restore."),
    "version": count("The number of writes since it was created."),
    "create_revision": count("The revision that created it."),
    "mod_revision": count("The revision of its last write."),
    "ends?": ref("Expiry"),
}
VALUE = {"value": text(), "encoding?": ENCODING, **METADATA}
NEXT_KEY = {
    "next": nullable(text("The `after` of the next page, or null after the last page.")),
    "next_encoding": nullable(ENCODING),
}
HISTORY_RANGE = {
    "oldest_revision": count("The oldest readable revision."),
    "oldest_time": nullable(timestamp("The oldest readable time.")),
    "newest_revision": count(),
    "newest_time": nullable(timestamp()),
}
SESSION_NUMBER = text("The first, public half of a session's id.", pattern="^[0-9a-f]{16}$")
MISSING = array(ref("MissingMember"), "The members whose data is not included.")


def optional(fields: dict[str, Json]) -> dict[str, Json]:
    """Return the same fields, all optional."""
    return {f"{name.removesuffix('?')}?": schema for name, schema in fields.items()}


SCHEMAS = {
    "Expiry": record(
        {
            "ttl_seconds?": number(),
            # With a pattern, a generated Go client can reject a key that has no session.
            "session?": text(SESSION_NUMBER["description"]),
            "seconds_left?": number("Only for the current state of the key."),
        },
        "When a key expires: after its TTL, or with its session.",
    ),
    "Value": record(VALUE, "A value with its metadata."),
    "Problem": record(
        {
            "type": text("Always `about:blank`."),
            "title": text("The status code's reason phrase."),
            "status": count(),
            "detail": text("An explanation for people: the position, the reason and the effect."),
            "reason": text("The reason alone, for people."),
            "effect": text("What the request did: `none`, `unknown`, `partial` or `applied`."),
            "code": text(f"A stable name for programs.\n\n{_CODES}"),
            "leader": nullable(text("The leader known to this node.")),
            "retryable": flag("Whether the same request can be resent to the same node."),
            "deleted_revision?": count("For a key missing at a revision: when it was deleted."),
            "hint?": text("For people: the request that the caller has probably meant."),
            "position?": text("The part of the request that failed, such as `then[0]`."),
            "unknown_route?": flag("For `not_found`: the route does not exist."),
            "limit?": text("For `overloaded`: the limit that is reached, such as `sessions`."),
            "line?": count("For an import: the line that failed."),
            "lines_done?": count("For an import: the lines that were certainly applied."),
            "lines_unknown?": count("For an import: the next lines, which may have been applied."),
            "no_users?": flag("For `unauthenticated`: the cluster has no users yet."),
            "jwt?": flag("For `unauthenticated` from `/whoami`: the rejected token is a JWT."),
            "before_cluster?": flag("For `compacted`: the cluster is younger than the time."),
            **optional(HISTORY_RANGE),
        },
        "An error, as in RFC 9457.",
        examples=[
            {"type": "about:blank", "title": "Not Found", "status": 404, "code": "not_found"}
            | {"detail": "there is no such key", "leader": "node1", "retryable": False}
            | {"reason": "there is no such key", "effect": "none"}
        ],
    ),
}
