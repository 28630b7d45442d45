"""``GET /`` and ``GET /openapi.json``: an overview of this API, and its full description."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from anchor.api.http.responses import Response, send
from anchor.event_loop.yielding import import_in_thread
from anchor.settings import VERSION

if TYPE_CHECKING:
    from collections.abc import Sequence

    import falcon

    from anchor.api.router import Route
    from anchor.node.store import Store

_HEADERS = b"Content-Type: application/json\r\nCache-Control: no-cache\r\n"


class DocumentHandler:
    """Serves the description of these routes. It contains no data, so it is public."""

    def __init__(self, routes: Sequence[Route]) -> None:
        self._routes = routes
        self._encoded = b""  # built at the first request

    def serve(self, _req: falcon.Request, resp: falcon.Response) -> None:
        self._encoded = self._encoded or self._encode()
        send(Response(200, _HEADERS, self._encoded), resp)

    def _encode(self) -> bytes:
        """Build the document. The import runs in a thread, as it reads files."""
        module = import_in_thread("anchor.api.openapi.document")
        document = module.build_document(self._routes)
        return json.dumps(document, separators=(",", ":")).encode() + b"\n"


_INDEX_HEADERS = b"Content-Type: text/plain; charset=utf-8\r\nCache-Control: no-store\r\n"
_TEXT = """\
This is anchor {version}, a key-value store. {leader}

  /kv/KEY                     GET, PUT and DELETE a key; the body is its value
  /kv?prefix=P                list the keys with prefix P
  /watch?prefix=P             stream the changes to those keys
  /history?prefix=P           who changed them, and when
  /services                   registered instances, for Prometheus
  /locks                      lock holders and waiters
  /status  /members  /events  node status, cluster members and the event log
  /readyz  /metrics           for load balancers and for Prometheus
  /openapi.json               all routes, in OpenAPI 3.1

  curl -X PUT {url}/kv/greeting -d hello
  curl {url}/kv/greeting
"""


def describe_api(store: Store, req: falcon.Request, resp: falcon.Response) -> None:
    """Return the overview, with the current leader."""
    leader = store.state.leader_id
    text = _TEXT.format(
        version=VERSION,
        leader=f"{leader} leads its cluster." if leader else "Its cluster has no leader now.",
        url=f"{req.scheme}://{req.get_header('Host') or 'localhost:8001'}",
    )
    send(Response(200, _INDEX_HEADERS, text.encode()), resp)
