"""``GET /history``, ``GET /diff`` and ``GET /revision``."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from anchor.api.history.cursors import (
    ASCENDING,
    DESCENDING,
    DIFFERENCES,
    decode_cursor,
    encode_cursor,
)
from anchor.api.history.documents import change_fields, difference_fields
from anchor.api.history.points import Points
from anchor.api.http.query import parse_choice, parse_query
from anchor.api.http.responses import Problem, Response, bad_request, send
from anchor.api.http.revision_header import require_revisions, revision_header
from anchor.api.kv.collection import raw_query, request_consistency
from anchor.api.kv.listing import parse_limit
from anchor.node.reads.history import HistoryRequest, time_text
from anchor.security.permissions import prefix_range, single_key_range
from anchor.system.yielding import Yielder

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    import falcon

    from anchor.api.limits import Limits
    from anchor.api.store import Store
    from anchor.fsm import KeyRange
    from anchor.node.consistency import Consistency

_SHARED_PARAMETERS = ("key", "prefix", "readable", "limit", "after")
_HEADERS = b"Content-Type: application/json\r\nCache-Control: no-store\r\n"
_encode = json.JSONEncoder(ensure_ascii=False).encode


class _Query:
    """The part that the three routes share."""

    parameters: tuple[str, ...]

    def __init__(self, store: Store, limits: Limits) -> None:
        self._store = store
        self._timeout = limits.request_timeout
        self._max_key_bytes = limits.max_key_bytes

    def on_get(self, req: falcon.Request, resp: falcon.Response) -> None:
        consistency = request_consistency(req)
        parameters = parse_query(raw_query(req), self.parameters)
        points = Points(parameters)
        require_revisions(self._store, self._timeout)
        revision, body = self._read(parameters, points, consistency)
        send(Response(200, _HEADERS + revision_header(revision) + points.header, body), resp)
        resp.set_header("X-Consistency", consistency.value)

    def _read(
        self, parameters: dict[str, bytes], points: Points, consistency: Consistency
    ) -> tuple[int, bytes]:
        """Return the response's revision and body; raises Problem or NodeError."""
        raise NotImplementedError

    def _request(self, parameters: dict[str, bytes], kind: bytes) -> HistoryRequest:
        after = parameters.get("after")
        return HistoryRequest(
            (self._key_range(parameters),),
            limit=parse_limit(parameters),
            cursor=decode_cursor(kind, after) if after else None,
            readable_only=parse_choice(parameters, "readable", b"false", b"true"),
        )

    def _key_range(self, parameters: Mapping[str, bytes]) -> KeyRange:
        key, prefix = parameters.get("key"), parameters.get("prefix")
        if key is not None and prefix is not None:
            raise bad_request("give either key or prefix, not both")
        if key == b"":
            raise bad_request("the key is empty; omit it to select all keys")
        if len(key or prefix or b"") > self._max_key_bytes:
            raise Problem(400, "key_too_large", f"a key has at most {self._max_key_bytes} bytes")
        return prefix_range(prefix or b"") if key is None else single_key_range(key)


class HistoryResource(_Query):
    """The route ``/history``, which lists changes."""

    parameters = (*_SHARED_PARAMETERS, "since", "until", "values", "order")

    def _read(
        self, parameters: dict[str, bytes], points: Points, consistency: Consistency
    ) -> tuple[int, bytes]:
        descending = parse_choice(parameters, "order", b"asc", b"desc")
        kind = DESCENDING if descending else ASCENDING
        request = self._request(parameters, kind)._replace(
            start=points.get("since"),
            end=points.get("until"),
            with_values=parse_choice(parameters, "values", b"false", b"true"),
            descending=descending,
        )
        page = self._store.history_changes(request, consistency, self._timeout)
        cursor = page.cursor and encode_cursor(kind, page.cursor)
        head = {
            "since": page.start,
            "until": page.end,
            "restricted": page.restricted,
            "next": cursor,
        }
        return page.end, _encode_page(head, "changes", map(change_fields, page.items))


class DiffResource(_Query):
    """The route ``/diff``, which compares two points."""

    parameters = (*_SHARED_PARAMETERS, "from", "to")

    def _read(
        self, parameters: dict[str, bytes], points: Points, consistency: Consistency
    ) -> tuple[int, bytes]:
        request = self._request(parameters, DIFFERENCES)._replace(
            start=points.get("from"), end=points.get("to")
        )
        if request.start is None and request.cursor is None:
            raise bad_request("from is missing; give the point to compare with, such as from=1h")
        page = self._store.history_differences(request, consistency, self._timeout)
        cursor = page.cursor and encode_cursor(DIFFERENCES, page.cursor)
        head = {"from": page.start, "to": page.end, "restricted": page.restricted, "next": cursor}
        return page.end, _encode_page(head, "differences", map(difference_fields, page.items))


class RevisionResource(_Query):
    """The route ``/revision``, which resolves a point."""

    parameters = ("at",)

    def _read(
        self, _parameters: dict[str, bytes], points: Points, consistency: Consistency
    ) -> tuple[int, bytes]:
        found = self._store.resolve_point(points.get("at"), consistency, self._timeout)
        document = {"revision": found.revision, "time": time_text(found.time_ms), **found.available}
        return found.revision, _encode(document).encode() + b"\n"


def _encode_page(
    head: Mapping[str, object], name: str, documents: Iterable[dict[str, object]]
) -> bytes:
    """Encode a page with one item per line, and let other requests run meanwhile."""
    yielder, lines = Yielder(is_read=True), []
    for document in documents:
        lines.append(b"\n" + _encode(document).encode())
        yielder.maybe_yield()
    return b"%b%b]}\n" % (_encode({**head, name: []})[:-2].encode(), b",".join(lines))
