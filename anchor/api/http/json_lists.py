"""Encodes long lists as JSON in steps, between which other greenlets run."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from anchor.api.http.responses import Response, json_response
from anchor.event_loop.yielding import yielding

if TYPE_CHECKING:
    from collections.abc import Iterable


def json_listing(name: str, items: Iterable[object], **fields: object) -> Response:
    """Like ``json_response``, with a first field that may have any number of items."""
    empty = json_response({name: [], **fields})
    return empty._replace(body=empty.body.replace(b"[]", json_array(items).encode(), 1))


def json_array(items: Iterable[object], *, ensure_ascii: bool = True) -> str:
    """Encode a JSON array."""
    encode = json.JSONEncoder(ensure_ascii=ensure_ascii).encode
    return f"[{', '.join(map(encode, yielding(items)))}]"
