"""Classifies a response as a result, a final error, or a reason to retry.

The ``code`` of the RFC 9457 problem details decides (see ``anchor/manual/errors.md``). For a write,
what matters is whether the attempt certainly had no effect or its outcome is unknown.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any

from anchor.client.connections import Resending
from anchor.client.errors import (
    ClientError,
    CommitUnknown,
    Compacted,
    NoLeader,
    Refused,
    Unreachable,
)

if TYPE_CHECKING:
    from anchor.client.connections import Answer, Request

NOTHING_DONE = frozenset(
    {"no_leader", "overloaded", "rights_changed", "stopping", "request_timeout"}
)
"""Error codes which mean that the request had no effect and can be retried."""

NOT_HERE = frozenset({"removed", "disk_full", "wrong_cluster"})
"""Error codes which mean that this node cannot serve the request, but another may."""

UPGRADING = "upgrade_in_progress"
"""The code for a feature that not all members support yet, as far as this node knows.

A deduplicated write retries on it, because the client has already seen the cluster support it.
"""

_UNKNOWN_BEFORE = frozenset(
    {("/watch", "not_found"), ("/txn", "not_found"), ("/kv", "method_not_allowed")}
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

_JSON_BYTES_MAX = 1 << 20
_SENTENCE_BYTES_MAX = 300
_REVISION = re.compile(r"[0-9]{1,19}")
_ETAG = re.compile(r'(?:W/)?"([1-9][0-9]{0,18})"')


_ETCD_ALLOWS = "accept, content-type, authorization"  # etcd always sends exactly this
_AN_ETCD = "this is an etcd server, not an anchor node; use an anchor node's address, or etcdctl"
_SPEAKS_TLS = "this port speaks TLS"
_HOW_TO_ENCRYPT = "specify its CA certificate with --ca or ANCHOR_CA"
_NO_NODE = "this is not an anchor node; use a node's client (HTTP) address"


NONSENSE = (ArithmeticError, AttributeError, KeyError, RecursionError, TypeError, ValueError)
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
        fate_open: bool = False,
        elsewhere: bool = False,
    ) -> None:
        self.error = error
        self.connected = connected
        self.fate_open = fate_open
        self.elsewhere = elsewhere


class SessionLost(Exception):  # noqa: N818 - control flow, not an error
    """The attempt had no effect because its session is unusable; ``error`` has the reason."""

    def __init__(self, error: Refused) -> None:
        self.error = error


def may_pass(error: ClientError) -> bool:
    """Return whether the error is transient, so that a later retry may succeed."""
    if not isinstance(error, Refused):
        return True
    return error.code in NOTHING_DONE | NOT_HERE | {UPGRADING} or error.status >= 500


def more_telling(last: ClientError | None, now: ClientError) -> ClientError:
    """Choose the error to report. An error response says more than an unreachable endpoint."""
    return last if last is not None and isinstance(now, Unreachable) else now


def _lost(request: Request, refused: Refused) -> Exception:
    """Return the exception for a lost session or an evicted cached response."""
    if request.path == "/txn" and refused.code == "sequence_forgotten":
        return refused  # it was applied and must not be repeated; only its results are lost
    return SessionLost(refused)


def judge(request: Request, answer: Answer) -> Answer:
    """Return the response if it is a result, which includes 404 and 412 for a key.

    Raises Refused for a final error without effect, and TryAgain or SessionLost for a retry.
    """
    if 200 <= answer.status < 300:
        return answer
    problem = _told_by_any_version(request, _problem(answer))
    code = str(problem.get("code") or "")
    if request.path.startswith("/kv/") and (answer.status, code) in _RESULTS[request.method]:
        return answer
    detail = str(problem.get("detail") or problem.get("title") or _sentence(answer))
    refused = _refusal(answer, problem, detail)
    if code in SESSION_LOST and request.resending is Resending.RECOGNIZED:
        raise _lost(request, refused)
    waits = code == UPGRADING and request.resending is Resending.RECOGNIZED
    if code in NOTHING_DONE or waits:
        no_leader = code == "no_leader"
        raise TryAgain(NoLeader(detail or "the cluster has no leader") if no_leader else refused)
    if code in NOT_HERE or code == UPGRADING:
        raise TryAgain(refused, elsewhere=True)
    if request.resending is not Resending.HARMLESS:
        if _leaves_fate_open(answer, code):
            raise TryAgain(CommitUnknown(_open_fate(answer, code, detail)), fate_open=True)
    elif code == "commit_unknown":  # such as opening a session: no data was changed
        raise TryAgain(NoLeader(detail))
    elif problem.get("retryable", answer.status in {502, 503, 504}):
        raise TryAgain(refused)
    raise refused


def _told_by_any_version(request: Request, problem: dict[str, Any]) -> dict[str, Any]:
    """Translate an older node's response to an unsupported feature into the current error."""
    if (request.path.partition("?")[0], str(problem.get("code"))) not in _UNKNOWN_BEFORE:
        return problem
    why = "a node runs an older version without this feature; nothing was changed"
    return {"code": UPGRADING, "detail": why}


def _refusal(answer: Answer, problem: dict[str, Any], detail: str) -> Refused:
    code = str(problem.get("code") or f"http_{answer.status}")
    if code == "compacted":
        return Compacted(detail, _number(problem.get("oldest_revision")))
    refused = Refused(code, detail, answer.status)
    refused.lines_done = _number(problem.get("lines_done"))
    return refused


def _number(told: object) -> int:
    return told if isinstance(told, int) else 0


def _leaves_fate_open(answer: Answer, code: str) -> bool:
    """Return whether a write may have been applied. A 5xx without a code may be a proxy's."""
    return code in {"commit_unknown", "internal"} or (answer.status >= 500 and not code)


def _open_fate(answer: Answer, code: str, detail: str) -> str:
    if code == "commit_unknown":
        return detail or "the write may have happened"
    return f"the node responded {answer.status} {code}".rstrip() + "; the write may have happened"


def _problem(answer: Answer) -> dict[str, Any]:
    """Return the RFC 9457 problem details of a response, or an empty dict."""
    if len(answer.body) > _JSON_BYTES_MAX or "json" not in answer.headers.get("Content-Type", ""):
        return {}
    try:
        problem = json.loads(answer.body)
    except (ValueError, RecursionError):
        return {}
    return problem if isinstance(problem, dict) else {}


def _sentence(answer: Answer) -> str:
    """Return the message for a response without problem details, such as from a peer port."""
    if answer.status == 404:  # an anchor node would send problem details
        is_etcd = answer.headers.get("Access-Control-Allow-Headers") == _ETCD_ALLOWS
        return _AN_ETCD if is_etcd else _NO_NODE
    text = answer.body[: _SENTENCE_BYTES_MAX + 1].decode(errors="replace").strip()
    is_text = answer.headers.get("Content-Type", "").startswith("text/plain")
    is_line = text.isprintable() and len(answer.body) <= _SENTENCE_BYTES_MAX
    if not (is_text and is_line):
        return ""
    return f"{text}; {_HOW_TO_ENCRYPT}" if text.startswith(_SPEAKS_TLS) else text


def json_object(answer: Answer) -> dict[str, Any]:
    """Return the response body as a JSON object. Raises Refused (``not_anchor``)."""
    try:
        value = json.loads(answer.body)
    except (ValueError, RecursionError):
        value = None
    if not isinstance(value, dict):
        raise not_anchor(answer)
    return value


def mod_index_of(answer: Answer) -> int | None:
    """Return the ETag as an integer: the index of the key's last write."""
    found = _ETAG.fullmatch(answer.headers.get("ETag", ""))
    return int(found[1]) if found else None


def revision_of(answer: Answer) -> int:
    """Return the ``X-Revision`` header, or 0 if it is missing or invalid."""
    told = answer.headers.get("X-Revision", "")
    return int(told) if _REVISION.fullmatch(told) else 0


def not_anchor(answer: Answer) -> Refused:
    """Return the error for a response that an anchor node would not send."""
    detail = "unexpected response; is this the HTTP port of an anchor node?"
    return Refused("not_anchor", detail, answer.status)
