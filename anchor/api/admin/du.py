"""``GET /du``: keys and bytes per sub-prefix, the largest keys, and the node's storage."""

from __future__ import annotations

from itertools import accumulate
from typing import TYPE_CHECKING

from anchor.api.http.responses import Problem, bad_request, json_response, send
from anchor.api.http.target import parse_query
from anchor.api.http.wsgi import raw_query
from anchor.api.kv.collection import request_consistency
from anchor.conventions.json_fields import bytes_to_text, key_fields, prefix_fields
from anchor.node.reads.usage import UsageQuery
from anchor.security.permissions import prefix_range

if TYPE_CHECKING:
    import falcon

    from anchor.api.limits import Limits
    from anchor.documents.diagnostics import DiskUsage, KeyUsage, PrefixUsage, SeparatorFields
    from anchor.node.reads.usage import Child, Usage
    from anchor.node.store import Store

DEFAULT_LIMIT, MAX_LIMIT = 20, 1000

MAX_NAME_BYTES = 256 << 10
"""A list ends early if its keys and prefixes together are longer than this."""


def get_usage(store: Store, limits: Limits, req: falcon.Request, resp: falcon.Response) -> None:
    """Measure the keys with a prefix; raises Problem or NodeError."""
    consistency = request_consistency(req)
    query = _parse(raw_query(req), limits.max_key_bytes)
    usage = store.admin.measure_usage(query, consistency, limits.request_timeout)
    send(json_response(_document(query, usage)), resp)
    resp.set_header("X-Consistency", consistency.value)


def _parse(text: bytes, max_key_bytes: int) -> UsageQuery:
    parameters = parse_query(text, ("prefix", "separator", "limit"))
    prefix, separator = parameters.get("prefix", b""), parameters.get("separator", b"/")
    limit = parameters.get("limit", b"%d" % DEFAULT_LIMIT)
    if max(len(prefix), len(separator)) > max_key_bytes:
        raise Problem(400, "key_too_large", f"a key has at most {max_key_bytes} bytes")
    if not separator:
        raise bad_request("separator is empty; omit it to use /")
    if not (limit.isdigit() and len(limit) <= len(str(MAX_LIMIT)) and 0 < int(limit) <= MAX_LIMIT):
        raise bad_request(f"limit is not a whole number from 1 to {MAX_LIMIT}")
    return UsageQuery(prefix, separator, int(limit), (prefix_range(prefix),))


def _child(child: Child) -> PrefixUsage | KeyUsage:
    if child.is_prefix:
        return {**prefix_fields(child.name), "keys": child.keys, "bytes": child.size_bytes}
    return {**key_fields(child.name), "keys": child.keys, "bytes": child.size_bytes}


def _bounded(rows: list[Child]) -> list[Child]:
    totals = accumulate(len(row.name) for row in rows)
    return rows[: sum(total <= MAX_NAME_BYTES for total in totals)]


def _document(query: UsageQuery, usage: Usage) -> DiskUsage:
    children = _bounded(usage.children)
    text, encoding = bytes_to_text(query.separator)
    separator: SeparatorFields = {"separator": text}
    if encoding != "utf-8":
        separator["separator_encoding"] = encoding
    return {
        **prefix_fields(query.prefix),
        **separator,
        "revision": usage.revision,
        "restricted": usage.restricted,
        "keys": usage.key_count,
        "bytes": usage.size_bytes,
        "children": [_child(child) for child in children],
        "other": {
            "children": usage.child_count - len(children),
            "keys": usage.key_count - sum(child.keys for child in children),
            "bytes": usage.size_bytes - sum(child.size_bytes for child in children),
        },
        "largest_keys": [
            {**key_fields(key.name), "bytes": key.size_bytes}
            for key in _bounded(usage.largest_keys)
        ],
        "storage": usage.storage,
    }
