"""Single requests to a node, without the client's retries, sessions and default credentials.

This runs among the patches of an application's tests. It therefore uses neither ``time.monotonic``
and ``time.sleep`` nor ``http.client.HTTPConnection``.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import select
import ssl
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.client.clock import clock
from anchor.client.http.connections import Request, describe_error
from anchor.client.http.endpoints import host_and_port
from anchor.client.sync_io import Connection, open_socket, run_sync

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.client.http.connections import Response

REQUEST_SECONDS = 2.0
_HEADERS = {"Content-Type": "application/json"}
_MIN_POLL_SECONDS = 0.005
_MAX_POLL_SECONDS = 0.2


class Reply(NamedTuple):
    """A response. If there was none, ``status`` is 0 and ``text`` says why."""

    status: int
    text: str

    @property
    def fields(self) -> dict[str, Any]:
        """The body if it is a JSON object, and otherwise no fields."""
        with contextlib.suppress(ValueError):
            if isinstance(content := json.loads(self.text), dict):
                return content
        return {}


def request(url: str, method: str, path: str, content: object = None) -> Reply:
    """Send one request to the node at ``url``, with ``content`` as its JSON body."""
    body = None if content is None else json.dumps(content).encode()
    try:
        response = run_sync(_exchange(url, Request(method, path, body, _HEADERS)))
    except (OSError, http.client.HTTPException, ValueError) as error:
        return Reply(0, f"no response from {url.partition('://')[2]}: {describe_error(error)}")
    return Reply(response.status, response.body.decode(errors="replace"))


async def _exchange(url: str, sent: Request) -> Response:
    host, port = host_and_port(url)
    deadline = clock() + REQUEST_SECONDS
    with contextlib.closing(Connection(url, await open_socket(host, port, deadline), {})) as node:
        if url.startswith("https://"):
            # Nothing secret is sent, and the certificate need not name the loopback address.
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            node.timed.start_tls(context, host)
        node.send_request(sent, clock() + REQUEST_SECONDS)
        return (await node.read_response(sent))[0]


def attempts(timeout: float | None) -> Iterator[None]:
    """Yield at once, and then at growing intervals until ``timeout`` seconds have passed."""
    started_at = clock()
    while True:
        yield
        elapsed = clock() - started_at
        if timeout is not None and elapsed >= timeout:
            return
        select.select([], [], [], min(max(_MIN_POLL_SECONDS, elapsed / 50), _MAX_POLL_SECONDS))
