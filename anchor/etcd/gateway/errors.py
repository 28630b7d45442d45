"""Encodes errors as the gateway does: an HTTP status and a JSON body with the gRPC code."""

from __future__ import annotations

import json
from http import HTTPStatus
from typing import TYPE_CHECKING

from anchor.etcd.errors import Code

if TYPE_CHECKING:
    from anchor.etcd.errors import EtcdError

_HTTP_STATUS = {
    Code.OK: 200,
    Code.CANCELLED: 408,
    Code.INVALID_ARGUMENT: 400,
    Code.DEADLINE_EXCEEDED: 504,
    Code.NOT_FOUND: 404,
    Code.ALREADY_EXISTS: 409,
    Code.PERMISSION_DENIED: 403,
    Code.RESOURCE_EXHAUSTED: 429,
    Code.FAILED_PRECONDITION: 400,
    Code.ABORTED: 409,
    Code.OUT_OF_RANGE: 400,
    Code.UNIMPLEMENTED: 501,
    Code.UNAVAILABLE: 503,
    Code.UNAUTHENTICATED: 401,
}


def http_status(code: Code) -> int:
    """Return the HTTP status for a gRPC code."""
    return _HTTP_STATUS.get(code, 500)


def encode_error(error: EtcdError) -> tuple[int, bytes]:
    """Return the HTTP status and the body for a failed unary call."""
    body = {"error": error.text, "message": error.text, "code": int(error.code)}
    return http_status(error.code), _compact_json(body)


def encode_stream_error(error: EtcdError) -> tuple[int, bytes]:
    """Return the HTTP status, in case none was sent yet, and the last line of a failed stream."""
    status = HTTPStatus(http_status(error.code))
    details = {
        "grpc_code": int(error.code),
        "http_code": int(status),
        "message": error.text,
        "http_status": status.phrase,
    }
    return status, _compact_json({"error": details}) + b"\n"


def _compact_json(content: dict[str, object]) -> bytes:
    return json.dumps(content, ensure_ascii=False, separators=(",", ":")).encode()
