"""``GET /locks``: lists locks with their holders and waiters."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from anchor.api.http.key_json import bytes_to_text
from anchor.api.http.responses import Response, send
from anchor.api.http.target import parse_choice, parse_query
from anchor.api.kv.collection import raw_query, request_consistency
from anchor.api.kv.listing import page_response, parse_limit
from anchor.api.kv.ttl import describe_current_expiry
from anchor.fsm import ListQuery
from anchor.security.permissions import prefix_range

if TYPE_CHECKING:
    import falcon

    from anchor.api.limits import Limits
    from anchor.fsm import Lock, LockQueueEntry
    from anchor.node.consistency import Consistency
    from anchor.node.store import Store


def list_locks(store: Store, limits: Limits, req: falcon.Request, resp: falcon.Response) -> None:
    """Return a page of locks; raises Problem or NodeError."""
    consistency = request_consistency(req)
    send(_list(store, limits, raw_query(req), consistency), resp)
    resp.set_header("Cache-Control", "no-store")
    resp.set_header("X-Consistency", consistency.value)


def _list(store: Store, limits: Limits, query: bytes, consistency: Consistency) -> Response:
    parameters = parse_query(query, ("prefix", "after", "limit", "readable"))
    names = ListQuery(parameters.get("prefix", b""), parameters.get("after", b""))
    if parse_choice(parameters, "readable", b"false", b"true"):
        names = names._replace(within=(prefix_range(names.prefix),))
    page = store.reads.locks(names, parse_limit(parameters), consistency, limits.request_timeout)
    locks = [_describe_lock(store, lock) for lock in page.locks]
    return page_response("locks", json.dumps(locks, ensure_ascii=False), page)


def _describe_lock(store: Store, lock: Lock) -> dict[str, object]:
    name, encoding = bytes_to_text(lock.name)
    queue, count = [_describe_queue_entry(store, each) for each in lock.queue], lock.holder_count
    return {
        "name": name,
        "name_encoding": encoding,
        "holder": queue[0],
        "holders": queue[:count],
        "waiting": queue[count:],
    }


def _describe_queue_entry(store: Store, entry: LockQueueEntry) -> dict[str, object]:
    key, key_encoding = bytes_to_text(entry.key)
    value, encoding = (None, None) if entry.value is None else bytes_to_text(entry.value)
    return {
        "key": key,
        "key_encoding": key_encoding,
        "value": value,
        "encoding": encoding,
        "token": entry.token,
        "limit": entry.limit,
        **describe_current_expiry(entry.expiry, store),
    }
