"""``GET /openapi.json``: the description of this API."""

from __future__ import annotations

import json
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING

import gevent

from anchor.api.http.responses import Response, send

if TYPE_CHECKING:
    import falcon

_HEADERS = b"Content-Type: application/json\r\nCache-Control: no-cache\r\n"


class OpenApiResource:
    """The route ``/openapi.json``. It is the same on every node of a version, so it is public."""

    def on_get(self, _req: falcon.Request, resp: falcon.Response) -> None:
        send(Response(200, _HEADERS, _encoded_document()), resp)


@cache
def _encoded_document() -> bytes:
    """Build the document at the first request. The import runs in a thread, as it reads files."""
    module = gevent.get_hub().threadpool.apply(import_module, ("anchor.api.openapi.document",))
    return json.dumps(module.build_document(), separators=(",", ":")).encode() + b"\n"
