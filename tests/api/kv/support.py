"""Writes keys and opens sessions through a test client."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING
from urllib.parse import quote

if TYPE_CHECKING:
    from falcon.testing import Result as Response
    from falcon.testing import TestClient


def open_session(client: TestClient, ttl_seconds: int = 60) -> str:
    """Open a session and return its id."""
    body = json.dumps({"ttl_seconds": ttl_seconds})
    return str(client.simulate_post("/sessions", body=body).json["session"])


def put(client: TestClient, query: str, key: str = "k", **headers: str) -> Response:
    """Write a key."""
    target = f"/kv/{key}?{quote(query, '=&')}"
    return client.simulate_put(target, body="v", headers=headers, extras={"RAW_URI": target})
