"""What an answer means: a result, a refusal, or that another try may do better.

A problem's ``code`` decides (RFC 9457, and the table in ``anchor/manual/errors.md``). For
a write the question is always the same: did this try certainly do nothing, or is its fate open?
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
"""The codes by which a node says that a request had no effect and may be sent again."""

NOT_HERE = frozenset({"removed", "disk_full", "wrong_cluster"})
"""This node will not do it, and another one may."""

UPGRADING = "upgrade_in_progress"
"""Not all members know sessions, keys and conditions, or this node has not heard yet that they do.
A write that is recognized waits for that: it was found out before that they do."""

_UNKNOWN_BEFORE = frozenset(
    {("/watch", "not_found"), ("/txn", "not_found"), ("/kv", "method_not_allowed")}
)
"""What a node of an older version says of what it does not know, at these paths."""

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
"""This session is of no use to this write, and this try did nothing."""

_FAILED = (412, "precondition_failed")
_RESULTS = {"GET": {(404, "not_found")}, "PUT": {_FAILED}, "DELETE": {_FAILED}}

_JSON_BYTES_MAX = 1 << 20
_SENTENCE_BYTES_MAX = 300
_REVISION = re.compile(r"[0-9]{1,19}")
_ETAG = re.compile(r'(?:W/)?"([1-9][0-9]{0,18})"')


_ETCD_ALLOWS = "accept, content-type, authorization"  # in these words, whatever is asked
_AN_ETCD = "this is an etcd, no node of anchor; give a node's address, or ask this one by etcdctl"
_SPEAKS_TLS = "this port speaks TLS"
_HOW_TO_ENCRYPT = "name the file of its authority: --ca, or ANCHOR_CA"
_NO_NODE = "this is no node of anchor; give the address where a node serves clients"


NONSENSE = (ArithmeticError, AttributeError, KeyError, RecursionError, TypeError, ValueError)
"""What comes of reading JSON that no node says: infinite numbers, lists in the place of texts."""


class TryAgain(Exception):  # noqa: N818 - a turn of events, not an error
    """This try settled nothing; ``error`` stands if it was the last.

    ``connected`` is False where nobody was there to answer, ``fate_open`` is True where a write
    may have been done, and ``elsewhere`` is True where this endpoint would only say it again.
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


class SessionLost(Exception):  # noqa: N818 - a turn of events, not an error
    """This try did nothing, because its session is of no use to it; ``error`` says why."""

    def __init__(self, error: Refused) -> None:
        self.error = error


def may_pass(error: ClientError) -> bool:
    """Whether who has time should ask again later: nobody is there, or nobody can do it now."""
    if not isinstance(error, Refused):
        return True
    return error.code in NOTHING_DONE | NOT_HERE | {UPGRADING} or error.status >= 500


def more_telling(last: ClientError | None, now: ClientError) -> ClientError:
    """Choose what to report at the end: that one endpoint is down says less than an answer."""
    return last if last is not None and isinstance(now, Unreachable) else now


def _lost(request: Request, refused: Refused) -> Exception:
    """Give what it means that a session, or its answer, is lost."""
    if request.path == "/txn" and refused.code == "sequence_forgotten":
        return refused  # it was done, and must not be done again; only what it has read is lost
    return SessionLost(refused)


def judge(request: Request, answer: Answer) -> Answer:
    """Return what settles the request, be it 404 or 412; else raise what the answer means.

    Raises:
        Refused: it is settled, and nothing was done.
        TryAgain, SessionLost: it is not settled.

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
    elif code == "commit_unknown":  # to open a session, say: nothing that matters was done
        raise TryAgain(NoLeader(detail))
    elif problem.get("retryable", answer.status in {502, 503, 504}):
        raise TryAgain(refused)
    raise refused


def _told_by_any_version(request: Request, problem: dict[str, Any]) -> dict[str, Any]:
    """Say for a node of an older version what a newer one would say."""
    if (request.path.partition("?")[0], str(problem.get("code"))) not in _UNKNOWN_BEFORE:
        return problem
    why = "a node is of a version that does not know this yet; nothing was done"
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
    """Whether the node cannot know, or it is not a node of ours: then nobody knows."""
    return code in {"commit_unknown", "internal"} or (answer.status >= 500 and not code)


def _open_fate(answer: Answer, code: str, detail: str) -> str:
    if code == "commit_unknown":
        return detail or "the write may have happened"
    return f"answered {answer.status} {code}".rstrip() + "; the write may have happened"


def _problem(answer: Answer) -> dict[str, Any]:
    """Read the problem (RFC 9457) in an answer; empty where there is none."""
    if len(answer.body) > _JSON_BYTES_MAX or "json" not in answer.headers.get("Content-Type", ""):
        return {}
    try:
        problem = json.loads(answer.body)
    except (ValueError, RecursionError):
        return {}
    return problem if isinstance(problem, dict) else {}


def _sentence(answer: Answer) -> str:
    """Give the text of an answer that is one line for people, as of a node's other port."""
    if answer.status == 404:  # a node says more
        is_etcd = answer.headers.get("Access-Control-Allow-Headers") == _ETCD_ALLOWS
        return _AN_ETCD if is_etcd else _NO_NODE
    text = answer.body[: _SENTENCE_BYTES_MAX + 1].decode(errors="replace").strip()
    is_text = answer.headers.get("Content-Type", "").startswith("text/plain")
    is_line = text.isprintable() and len(answer.body) <= _SENTENCE_BYTES_MAX
    if not (is_text and is_line):
        return ""
    return f"{text}; {_HOW_TO_ENCRYPT}" if text.startswith(_SPEAKS_TLS) else text


def json_object(answer: Answer) -> dict[str, Any]:
    """Read the JSON object that an answer is; raises Refused ``not_anchor``."""
    try:
        value = json.loads(answer.body)
    except (ValueError, RecursionError):
        value = None
    if not isinstance(value, dict):
        raise not_anchor(answer)
    return value


def mod_index_of(answer: Answer) -> int | None:
    """Read the ETag: the index of the last write to the key."""
    found = _ETAG.fullmatch(answer.headers.get("ETag", ""))
    return int(found[1]) if found else None


def revision_of(answer: Answer) -> int:
    """Read which revision an answer is of; 0 if it does not say that."""
    told = answer.headers.get("X-Revision", "")
    return int(told) if _REVISION.fullmatch(told) else 0


def not_anchor(answer: Answer) -> Refused:
    """Say that a node would not answer like this."""
    detail = "the answer is not anchor's; is this the HTTP port?"
    return Refused("not_anchor", detail, answer.status)
