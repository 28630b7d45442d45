"""``GET /openapi.json``: the description of this API."""

from __future__ import annotations

import json
from importlib import import_module
from typing import TYPE_CHECKING

import gevent

from anchor.api.http.responses import Response, send

if TYPE_CHECKING:
    from collections.abc import Sequence

    import falcon

    from anchor.api.router import Route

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
        module = gevent.get_hub().threadpool.apply(import_module, ("anchor.api.openapi.document",))
        document = module.build_document(self._routes)
        return json.dumps(document, separators=(",", ":")).encode() + b"\n"
