"""Classifies a response as a result, a final error, or a reason to retry.

The ``code`` of the RFC 9457 problem details decides (see ``anchor/manual/errors.md``). For a write,
what matters is whether the attempt certainly had no effect or its outcome is unknown.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any

from anchor.client.connections import RetrySafety
from anchor.client.errors import (
    ClientError,
    CommitUnknown,
    Compacted,
    NoLeader,
    Refused,
    Unreachable,
)

if TYPE_CHECKING:
    from anchor.client.connections import Request, Response

NO_EFFECT_CODES = frozenset(
    {"no_leader", "overloaded", "rights_changed", "stopping", "request_timeout"}
)
"""Error codes which mean that the request had no effect and can be retried."""

OTHER_NODE_CODES = frozenset({"removed", "disk_full", "wrong_cluster"})
"""Error codes which mean that this node cannot serve the request, but another may."""

UPGRADING = "upgrade_in_progress"
"""The code for a feature that not all members support yet, as far as this node knows.

A deduplicated write retries on it, because the client has already seen the cluster support it.
"""

_UNSUPPORTED_BY_OLD_NODE = frozenset(
    {(path, "not_found") for path in ("/watch", "/txn", "/history", "/diff", "/revision")}
    | {(path, "not_found") for path in ("/du", "/top", "/slow", "/doctor", "/bench", "/cluster")}
    | {(path, "not_found") for path in ("/witness", "/witness/reset", "/backup/confirm")}
    | {("/kv", "method_not_allowed")}
)
"""The paths and error codes with which an older node responds to an unsupported feature."""

SESSION_LOST = frozenset(
    {
        "sequence_forgotten",
        "sequence_gap",
        "sequence_reused",
        "session_expired",
        "session_foreign",
        "session_unknown",
    }
)
"""Error codes which mean that the session is unusable and the attempt had no effect."""

_FAILED = (412, "precondition_failed")
_RESULTS = {"GET": {(404, "not_found")}, "PUT": {_FAILED}, "DELETE": {_FAILED}}

_MAX_JSON_BYTES = 1 << 20
_MAX_MESSAGE_BYTES = 300
_REVISION = re.compile(r"[0-9]{1,19}")
_ETAG = re.compile(r'(?:W/)?"([1-9][0-9]{0,18})"')


_ETCD_ALLOWED_HEADERS = "accept, content-type, authorization"  # etcd always sends exactly this
_IS_ETCD = "this is an etcd server, not an anchor node; use an anchor node's address, or etcdctl"
_TLS_REQUIRED = "this port speaks TLS"
_CA_HINT = "specify its CA certificate with --ca or ANCHOR_CA"
_NOT_A_NODE = "this is not an anchor node; use a node's client (HTTP) address"


PARSE_ERRORS = (ArithmeticError, AttributeError, KeyError, RecursionError, TypeError, ValueError)
"""The exceptions from processing JSON of an unexpected shape, such as infinite numbers."""


class TryAgain(Exception):  # noqa: N818 - control flow, not an error
    """The attempt failed and can be retried. ``error`` is raised if no time remains.

    ``connected`` is False if no node was reached. ``outcome_unknown`` is True if a write may have
    been applied. ``skip_endpoint`` is True if this endpoint would respond the same way again.
    """

    def __init__(
        self,
        error: ClientError,
        *,
        connected: bool = True,
        outcome_unknown: bool = False,
        skip_endpoint: bool = False,
    ) -> None:
        self.error = error
        self.connected = connected
        self.outcome_unknown = outcome_unknown
        self.skip_endpoint = skip_endpoint


class SessionLost(Exception):  # noqa: N818 - control flow, not an error
    """The attempt had no effect because its session is unusable; ``error`` has the reason."""

    def __init__(self, error: Refused) -> None:
        self.error = error


def is_transient(error: ClientError) -> bool:
    """Return whether the error is transient, so that a later retry may succeed."""
    if not isinstance(error, Refused):
        return True
    # A write reports a lost session only if it had no time left to open another.
    codes = NO_EFFECT_CODES | OTHER_NODE_CODES | SESSION_LOST | {UPGRADING}
    return error.code in codes or error.status >= 500


def more_informative(last: ClientError | None, latest: ClientError) -> ClientError:
    """Choose the error to report. An error response says more than an unreachable endpoint."""
    return last if last is not None and isinstance(latest, Unreachable) else latest


def _session_error(request: Request, error: Refused) -> Exception:
    """Return the exception for a lost session or an evicted cached response."""
    if request.path == "/txn" and error.code == "sequence_forgotten":
        return error  # it was applied and must not be repeated; only its results are lost
    return SessionLost(error)


def check_response(request: Request, response: Response) -> Response:
    """Return the response if it is a result, which includes 404 and 412 for a key.

    Raises Refused for a final error without effect, and TryAgain or SessionLost for a retry.
    """
    if 200 <= response.status < 300:
        return response
    problem = _normalize_old_problem(request, _problem(response))
    code = str(problem.get("code") or "")
    if request.path.startswith("/kv/") and (response.status, code) in _RESULTS[request.method]:
        return response
    detail = str(problem.get("detail") or problem.get("title") or _plain_message(response))
    error = _to_error(response, problem, detail)
    if code in SESSION_LOST and request.retry_safety is RetrySafety.DEDUPLICATED:
        raise _session_error(request, error)
    should_wait = code == UPGRADING and request.retry_safety is RetrySafety.DEDUPLICATED
    if code in NO_EFFECT_CODES or should_wait:
        no_leader = code == "no_leader"
        raise TryAgain(NoLeader(detail or "the cluster has no leader") if no_leader else error)
    if code in OTHER_NODE_CODES or code == UPGRADING:
        raise TryAgain(error, skip_endpoint=True)
    if request.retry_safety is not RetrySafety.SAFE:
        if _is_outcome_unknown(response, code):
            raise TryAgain(_commit_unknown(response, code, detail), outcome_unknown=True)
    elif code == "commit_unknown":  # such as opening a session: no data was changed
        raise TryAgain(NoLeader(detail))
    elif problem.get("retryable", response.status in {502, 503, 504}):
        raise TryAgain(error)
    raise error


def _normalize_old_problem(request: Request, problem: dict[str, Any]) -> dict[str, Any]:
    """Translate an older node's response to an unsupported feature into the current error."""
    if (request.path.partition("?")[0], str(problem.get("code"))) not in _UNSUPPORTED_BY_OLD_NODE:
        return problem
    outcome = "upgrade the nodes" if request.method == "GET" else "nothing was changed"
    reason = f"a node runs an older version without this feature; {outcome}"
    return {"code": UPGRADING, "detail": reason}


def _to_error(response: Response, problem: dict[str, Any], detail: str) -> Refused:
    code = str(problem.get("code") or f"http_{response.status}")
    if code == "compacted":
        return Compacted(detail, _number(problem.get("oldest_revision")))
    error = Refused(code, detail, response.status)
    error.lines_done = _number(problem.get("lines_done"))
    return error


def _number(value: object) -> int:
    return value if isinstance(value, int) else 0


def _is_outcome_unknown(response: Response, code: str) -> bool:
    """Return whether a write may have been applied. A 5xx without a code may be a proxy's."""
    return code in {"commit_unknown", "internal"} or (response.status >= 500 and not code)


def _commit_unknown(response: Response, code: str, detail: str) -> CommitUnknown:
    if code == "commit_unknown":
        return CommitUnknown(detail or "the write may have happened")
    status = f"{response.status} {code}".rstrip()
    return CommitUnknown(f"the node responded {status}; the write may have happened")


def _problem(response: Response) -> dict[str, Any]:
    """Return the RFC 9457 problem details of a response, or an empty dict."""
    is_json = "json" in response.headers.get("Content-Type", "")
    if not is_json or len(response.body) > _MAX_JSON_BYTES:
        return {}
    try:
        problem = json.loads(response.body)
    except (ValueError, RecursionError):
        return {}
    return problem if isinstance(problem, dict) else {}


def _plain_message(response: Response) -> str:
    """Return the message for a response without problem details, such as from a peer port."""
    if response.status == 404:  # an anchor node would send problem details
        is_etcd = response.headers.get("Access-Control-Allow-Headers") == _ETCD_ALLOWED_HEADERS
        return _IS_ETCD if is_etcd else _NOT_A_NODE
    text = response.body[: _MAX_MESSAGE_BYTES + 1].decode(errors="replace").strip()
    is_text = response.headers.get("Content-Type", "").startswith("text/plain")
    is_line = text.isprintable() and len(response.body) <= _MAX_MESSAGE_BYTES
    if not (is_text and is_line):
        return ""
    return f"{text}; {_CA_HINT}" if text.startswith(_TLS_REQUIRED) else text


def json_object(response: Response) -> dict[str, Any]:
    """Return the response body as a JSON object. Raises Refused (``not_anchor``)."""
    try:
        value = json.loads(response.body)
    except (ValueError, RecursionError):
        value = None
    if not isinstance(value, dict):
        raise not_anchor(response)
    return value


def mod_index_of(response: Response) -> int | None:
    """Return the ETag as an integer: the index of the key's last write."""
    match = _ETAG.fullmatch(response.headers.get("ETag", ""))
    return int(match[1]) if match else None


def revision_of(response: Response) -> int:
    """Return the ``X-Revision`` header, or 0 if it is missing or invalid."""
    value = response.headers.get("X-Revision", "")
    return int(value) if _REVISION.fullmatch(value) else 0


def not_anchor(response: Response) -> Refused:
    """Return the error for a response that an anchor node would not send."""
    detail = "unexpected response; is this the HTTP port of an anchor node?"
    return Refused("not_anchor", detail, response.status)
