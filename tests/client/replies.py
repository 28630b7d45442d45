"""The requests and replies of a fake node."""

from __future__ import annotations

import json
from dataclasses import dataclass, field


@dataclass(frozen=True)
class ReceivedRequest:
    """A received request."""

    method: str
    target: str
    body: bytes
    headers: dict[str, str]
    connection: int  # the connection's index, from 0


@dataclass(frozen=True)
class Reply:
    """A scripted response."""

    status: int = 200
    body: bytes = b"OK"
    headers: dict[str, str] = field(default_factory=dict)


def problem(status: int, code: str, *, retryable: bool = False, detail: str = "why") -> Reply:
    """Return an RFC 9457 error response, as nodes send it."""
    body = {"title": "t", "status": status, "detail": detail, "code": code, "retryable": retryable}
    return Reply(status, json.dumps(body).encode(), {"Content-Type": "application/problem+json"})


def json_reply(value: object, status: int = 200) -> Reply:
    """Return a JSON response."""
    return Reply(status, json.dumps(value).encode(), {"Content-Type": "application/json"})
