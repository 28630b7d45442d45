"""``GET /``: what is here, for whoever looks with a browser or ``curl`` first."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.http.responses import Answer, send
from anchor.settings import VERSION

if TYPE_CHECKING:
    import falcon

    from anchor.api.store import Store

_LINES = b"Content-Type: text/plain; charset=utf-8\r\nCache-Control: no-store\r\n"
_TEXT = """\
This is anchor {version}, a key-value store. {leader}

  /kv/KEY                     GET, PUT and DELETE a key; the body is its value
  /kv?prefix=P                the keys that begin with P
  /watch?prefix=P             their changes, as they happen
  /locks                      who holds which lock, and who waits
  /status  /members  /events  this node, its cluster, and what happened
  /readyz  /metrics           for load balancers and for Prometheus

  curl -X PUT {url}/kv/greeting -d hello
  curl {url}/kv/greeting
"""


class Welcome:
    """``/``: a few lines for people."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def on_get(self, req: falcon.Request, resp: falcon.Response) -> None:
        leader = self._store.leader_id
        text = _TEXT.format(
            version=VERSION,
            leader=f"{leader} leads its cluster." if leader else "Its cluster has no leader now.",
            url=f"{req.scheme}://{req.get_header('Host') or 'localhost:8001'}",
        )
        send(Answer(200, _LINES, text.encode()), resp)
