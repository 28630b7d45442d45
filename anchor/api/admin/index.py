"""``GET /``: a short overview of the API for a first visit with a browser or ``curl``."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.http.responses import Response, send
from anchor.settings import VERSION

if TYPE_CHECKING:
    import falcon

    from anchor.node.store import Store

_HEADERS = b"Content-Type: text/plain; charset=utf-8\r\nCache-Control: no-store\r\n"
_TEXT = """\
This is anchor {version}, a key-value store. {leader}

  /kv/KEY                     GET, PUT and DELETE a key; the body is its value
  /kv?prefix=P                list the keys with prefix P
  /watch?prefix=P             stream the changes to those keys
  /history?prefix=P           who changed them, and when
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
    send(Response(200, _HEADERS, text.encode()), resp)
