"""Translates the errors of etcd's JSON gateway (``/v3``) into a node's problem details.

Such an error has only a gRPC code and a message, so the client must derive its effect. The code
decides, except where etcd uses one code for conditions that call for different reactions. etcd's
clients compare those messages too, so they are part of the API. :mod:`anchor.etcd.error_mapping`
is the other side.
"""

from __future__ import annotations

from typing import Any

from anchor.conventions.effects import Effect

_PREFIX = "etcdserver: "
_AFTER_WRITE = "the call failed before its response"

_BY_GRPC_CODE = {
    1: ("commit_unknown", Effect.UNKNOWN),  # CANCELLED
    2: ("unknown", Effect.UNKNOWN),
    3: ("bad_request", Effect.NONE),  # INVALID_ARGUMENT
    4: ("commit_unknown", Effect.UNKNOWN),  # DEADLINE_EXCEEDED
    5: ("not_found", Effect.NONE),
    6: ("already_exists", Effect.NONE),
    7: ("forbidden", Effect.NONE),  # PERMISSION_DENIED
    8: ("resource_exhausted", Effect.NONE),
    9: ("failed_precondition", Effect.NONE),
    10: ("aborted", Effect.UNKNOWN),
    11: ("out_of_range", Effect.NONE),
    12: ("unimplemented", Effect.NONE),
    13: ("internal", Effect.UNKNOWN),
    14: ("commit_unknown", Effect.UNKNOWN),  # UNAVAILABLE, such as "request timed out"
    15: ("data_loss", Effect.NONE),  # The alarm CORRUPT rejects writes.
    16: ("unauthenticated", Effect.NONE),
}

_BY_START_OF_MESSAGE = {
    "user name is empty": ("unauthenticated", Effect.NONE),
    "too many requests": ("overloaded", Effect.NONE),
    "no leader": ("no_leader", Effect.NONE),
    "server stopped": ("stopping", Effect.NONE),
    "there is no connection available": ("overloaded", Effect.NONE),  # a stalled member
    "this member cannot apply committed entries": ("overloaded", Effect.NONE),
    "a member runs a version without this feature": ("upgrade_in_progress", Effect.NONE),
    "the cluster uses protocol": ("upgrade_in_progress", Effect.NONE),
    "unhealthy cluster": ("unavailable", Effect.NONE),
    Effect.PARTIAL.explain(_AFTER_WRITE): ("unavailable", Effect.PARTIAL),
    Effect.APPLIED.explain(_AFTER_WRITE): ("unavailable", Effect.APPLIED),
}


def to_problem(body: dict[str, Any]) -> dict[str, Any] | None:
    """Return the problem details for a gateway's error, or None if the body is not one."""
    stream_error = body.get("error")
    if isinstance(stream_error, dict):
        number, message = stream_error.get("grpc_code"), stream_error.get("message")
    else:
        number, message = body.get("code"), body.get("message")
    if not (isinstance(number, int) and number in _BY_GRPC_CODE and isinstance(message, str)):
        return None
    text = message.removeprefix(_PREFIX)
    matches = (each for start, each in _BY_START_OF_MESSAGE.items() if text.startswith(start))
    code, effect = next(matches, _BY_GRPC_CODE[number])
    reason = _AFTER_WRITE if effect in {Effect.PARTIAL, Effect.APPLIED} else text
    detail = effect.explain(reason)
    return {"code": code, "detail": detail, "reason": reason, "effect": effect, "retryable": False}
