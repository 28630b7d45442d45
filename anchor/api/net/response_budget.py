"""Charges large response bodies from Falcon to the node's budget for unread HTTP responses.

The size of a body is only known once it exists. If the budget is used up by then, a GET drops its
body, waits for a reservation and runs again. Any other request cannot run twice, so it waits with
its body.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.api.http.responses import Problem
from anchor.api.http.wsgi import CONNECTION, RERUN
from anchor.api.net.connection import NEVER, SMALL_BYTES
from anchor.event_loop.yielding import yield_fairly

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    import falcon

    from anchor.api.net.connection import Connection

_CHUNK_BYTES = 32 << 10


def try_reserve(connection: Connection, size: int) -> bool:
    """Reserve memory for a large response if there is any, and let other requests run."""
    try:
        connection.reservations.reserve_response(size)
    except Problem:
        return False
    yield_fairly()
    return True


def within_budget(responder: Callable[..., None]) -> Callable[..., None]:
    """Return a responder that reserves memory for the large body of a GET, or raises a Problem."""

    def respond(req: falcon.Request, resp: falcon.Response, **params: Any) -> None:  # noqa: ANN401
        connection: Connection | None = req.env.get(CONNECTION)
        earlier_headers = resp.headers
        responder(req, resp, **params)
        size = len(resp.data or b"")
        if size <= SMALL_BYTES or req.method != "GET" or connection is None:
            return
        if try_reserve(connection, size):
            return
        resp.data = None
        for name in resp.headers.keys() - earlier_headers.keys():
            resp.delete_header(name)
        connection.reservations.reserve_response(size, wait=True)
        yield_fairly()
        req.env[RERUN] = True
        responder(req, resp, **params)

    return respond


def charge_body(body: list[bytes], connection: Connection) -> Iterable[bytes]:
    """Return a body for the server to send. The caller releases the connection's reservation."""
    size = sum(map(len, body))
    if size <= SMALL_BYTES:
        connection.reservations.release_response()
        return body
    if not connection.reservations.response_bytes:
        connection.deadline = NEVER
        try:
            connection.reservations.reserve_response(size, wait=True)
        except Problem:  # An error response would claim that a write had no effect.
            raise ConnectionAbortedError from None
    connection.set_send_deadline(size)
    return _chunks(body, connection)


def _chunks(body: list[bytes], connection: Connection) -> Iterator[bytes]:
    """Yield the body in chunks, so that the connection can detect a stalled client."""
    for part in body:
        for start in range(0, len(part), _CHUNK_BYTES):
            connection.reservations.last_sent_at = connection.connections.now
            yield part[start : start + _CHUNK_BYTES]
