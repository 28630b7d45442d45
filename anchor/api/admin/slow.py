"""``GET /slow``: the newest slow requests of all members."""

from __future__ import annotations

from operator import itemgetter
from typing import TYPE_CHECKING, Any

from anchor.api.http.responses import json_response, send
from anchor.api.http.target import parse_query
from anchor.api.http.wsgi import raw_query
from anchor.api.kv.listing import parse_limit
from anchor.api.store import caller_permissions
from anchor.conventions.json_fields import bytes_field
from anchor.event_loop.yielding import Yielder
from anchor.fsm import key_range_of, prefix_end
from anchor.node.inspection import documents_of, missing_members
from anchor.node.recorders.slow_requests import TOPIC

if TYPE_CHECKING:
    import falcon

    from anchor.api.store import ApiStore
    from anchor.documents.diagnostics import SlowMember, SlowRequests
    from anchor.node.inspection import Document
    from anchor.security.permissions import Permissions

DEFAULT_LIMIT = b"100"


def list_slow_requests(store: ApiStore, req: falcon.Request, resp: falcon.Response) -> None:
    """Return the requests, without the keys that the caller may not read."""
    limit = parse_limit({"limit": DEFAULT_LIMIT} | parse_query(raw_query(req), ("limit",)))
    reports = store.admin.inspection.collect(TOPIC, {"limit": limit})
    documents = documents_of(reports)
    requests = [
        {"time": request["time"], "member": member_id, **request}
        for member_id, document in documents.items()
        for request in document["requests"]
    ]
    requests.sort(key=itemgetter("time"), reverse=True)
    permissions, yielder, shown = caller_permissions(store), Yielder(), []
    for request in requests[:limit]:
        shown.append(_present(request, permissions))
        yielder.maybe_yield()
    members: list[SlowMember] = [
        {"id": member_id, "threshold_ms": document["threshold_ms"], "count": document["count"]}
        for member_id, document in documents.items()
    ]
    content: SlowRequests = {
        "requests": shown,
        "members": members,
        "missing": missing_members(reports),
    }
    send(json_response(content), resp)
    resp.set_header("Cache-Control", "no-store")


def _present(request: Document, permissions: Permissions) -> Any:  # noqa: ANN401 - as reported
    """Return the ``SlowRequest`` for an entry of a member's report, without its empty fields."""
    fields: Document = {}
    for name, value in request.items():
        if name == "key":
            key, range_end = bytes.fromhex(value), bytes.fromhex(request["range_end"])
            if key and permissions.may_read(key_range_of(key, range_end)):
                fields |= _key_fields(key, range_end)
        elif name != "range_end" and value != "":
            fields[name] = value
    return fields


def _key_fields(key: bytes, range_end: bytes) -> dict[str, str]:
    if key == range_end == b"\0":  # how etcd's clients ask for all keys
        return {"prefix": ""}
    if range_end == prefix_end(key):
        return bytes_field("prefix", "prefix_encoding", key)
    end = bytes_field("range_end", "range_end_encoding", range_end) if range_end else {}
    return bytes_field("key", "key_encoding", key) | end
