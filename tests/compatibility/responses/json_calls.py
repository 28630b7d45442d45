"""Calls the JSON gateway of etcd or anchor with a token."""

from __future__ import annotations

import json
from base64 import b64encode
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

type Fields = dict[str, Any]


def b(text: str) -> str:
    """Encode as base64."""
    return b64encode(text.encode()).decode()


def post(
    connection: HTTPConnection, path: str, body: Fields, token: str | None
) -> tuple[int, Fields]:
    """Post a request. Return the status and the first response line without its header."""
    with closing(connection):
        fields = {} if token is None else {"Authorization": token}
        connection.request("POST", f"/v3/{path}", json.dumps(body), fields)
        response = connection.getresponse()
        result: Fields = json.loads(response.readline())
        result.pop("error", None)  # newer gateways omit it, but some clients read it
        result.get("result", result).pop("header", None)
        return response.status, result
