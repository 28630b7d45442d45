"""``GET /locks``: lists locks with their holders and waiters."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from anchor.api.http.key_json import text_of
from anchor.api.http.responses import Answer, send
from anchor.api.http.revision_header import revision_line
from anchor.api.kv.collection import consistency_in, query_of
from anchor.api.kv.listing import KEYS_MAX, limit_of, parameters_of
from anchor.api.kv.ttl import described_now
from anchor.fsm import KeyRange

if TYPE_CHECKING:
    import falcon

    from anchor.api.limits import Limits
    from anchor.api.store import Store
    from anchor.fsm import Lock, PlaceInLine
    from anchor.node.consistency import Consistency


class Locks:
    """``/locks``."""

    def __init__(self, store: Store, limits: Limits) -> None:
        self._store = store
        self._timeout = limits.request_timeout

    def on_get(self, req: falcon.Request, resp: falcon.Response) -> None:
        consistency = consistency_in(req)
        send(self._list(query_of(req), consistency), resp)
        resp.set_header("Cache-Control", "no-store")
        resp.set_header("X-Consistency", consistency.value)

    def _list(self, query: bytes, consistency: Consistency) -> Answer:
        asked = parameters_of(query, ("prefix", "after", "limit"))
        names = KeyRange(asked.get("prefix", b""), asked.get("after", b""))
        limit = limit_of(asked.get("limit", b"%d" % KEYS_MAX))
        page = self._store.locks(names, limit, consistency, self._timeout)
        following, encoding = (None, None) if page.next_after is None else text_of(page.next_after)
        content = {
            "locks": [self._lock(each) for each in page.locks],
            "next": following,
            "next_encoding": encoding,
        }
        headers = b"Content-Type: application/json\r\nX-Applied-Index: %d\r\n%b" % (
            page.moment.applied_index,
            revision_line(page.moment.revision),
        )
        return Answer(200, headers, json.dumps(content, ensure_ascii=False).encode() + b"\n")

    def _lock(self, lock: Lock) -> dict[str, object]:
        name, encoding = text_of(lock.name)
        holder, *waiting = map(self._place, lock.line)
        return {"name": name, "name_encoding": encoding, "holder": holder, "waiting": waiting}

    def _place(self, place: PlaceInLine) -> dict[str, object]:
        key, key_encoding = text_of(place.key)
        value, encoding = (None, None) if place.value is None else text_of(place.value)
        return {
            "key": key,
            "key_encoding": key_encoding,
            "value": value,
            "encoding": encoding,
            "token": place.token,
            **described_now(place.ending, self._store),
        }
