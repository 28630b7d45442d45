"""``/kv/{key}`` for the requests that the fast parser leaves to Falcon."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.http.responses import bad_request, send
from anchor.api.http.wsgi import read_request_body, request_headers
from anchor.api.kv.single_key import value_too_large

if TYPE_CHECKING:
    import falcon

    from anchor.api.kv.queries import KeyQueries
    from anchor.api.kv.single_key import SingleKeyHandler
    from anchor.api.limits import Limits


class KeyHandler:
    """Delegates to :class:`SingleKeyHandler`, as the fast path does, unless a read has a query."""

    def __init__(self, key_values: SingleKeyHandler, queries: KeyQueries, limits: Limits) -> None:
        self._key_values = key_values
        self._queries = queries
        self._limit = limits.max_value_bytes

    def serve(self, req: falcon.Request, resp: falcon.Response, target: bytes) -> None:
        if req.method not in {"GET", "HEAD"}:
            _reject_partial_write(req)
        elif b"?" in target:
            send(self._queries(target, request_headers(req.env), req.env), resp)
            return
        response = self._key_values.handle(
            req.method.encode(),
            target,
            request_headers(req.env),
            lambda: read_request_body(req, value_too_large(self._limit), self._limit),
        )
        send(response, resp)


def _reject_partial_write(req: falcon.Request) -> None:
    """Reject a partial write, which would replace the whole value (RFC 9110 §14.5)."""
    if req.get_header("Content-Range") is not None:
        raise bad_request("a part of a value cannot be written: Content-Range")
