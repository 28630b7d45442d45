"""The requests and replies of a fake node."""

from __future__ import annotations

import json
from dataclasses import dataclass, field

from anchor.conventions.effects import Effect

NUMBERS = {
    "create_index": 1, "mod_index": 2, "version": 2, "create_revision": 2, "mod_revision": 3,
}  # fmt: skip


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


_EFFECTS = {
    "commit_unknown": Effect.UNKNOWN, "internal": Effect.UNKNOWN, "timeout": Effect.UNKNOWN,
    "sequence_forgotten": Effect.APPLIED,
}  # fmt: skip


def problem(
    status: int, code: str, *, retryable: bool = False, detail: str = "why", **extra: object
) -> Reply:
    """Return an RFC 9457 error response, as nodes send it."""
    body = {"title": "t", "status": status, "detail": detail, "code": code, "retryable": retryable}
    body |= {"reason": detail, "effect": _EFFECTS.get(code, Effect.NONE), **extra}
    return Reply(status, json.dumps(body).encode(), {"Content-Type": "application/problem+json"})


def json_reply(value: object, status: int = 200) -> Reply:
    """Return a JSON response."""
    return Reply(status, json.dumps(value).encode(), {"Content-Type": "application/json"})


def line(revision: int, **fields: object) -> bytes:
    """Return a line of a watch response."""
    return json.dumps({"revision": revision, **fields}).encode() + b"\n"


def put(revision: int, key: str, *, more: bool = False) -> bytes:
    """Return the line for a put."""
    fields = {"type": "put", "key": key, "value": str(revision), **NUMBERS}
    return line(revision, **fields, **({"more": True} if more else {}))


def watch_reply(body: bytes, since: int = 1) -> Reply:
    """Return a watch response that ends after this body."""
    headers = {"Content-Type": "application/x-ndjson", "X-Revision": str(since)}
    return Reply(200, body, headers)
