"""The parsed request headers that both the fast path and the Falcon path produce."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from anchor.fsm import Condition


class ConditionHeaders(NamedTuple):
    """The raw precondition and idempotency headers. A missing header is None."""

    if_match: bytes | None = None
    if_none_match: bytes | None = None
    session: bytes | None = None
    sequence: bytes | None = None
    acked: bytes | None = None
    idempotency_key: bytes | None = None


class RequestHeaders(NamedTuple):
    """The headers that apply to ``/kv/`` requests, with surrounding whitespace removed.

    ``conditions`` is None if the request has no condition headers, which is the usual case.
    """

    consistency: bytes | None = None
    as_json: bool = False
    conditions: ConditionHeaders | None = None


class WriteConditions(NamedTuple):
    """The parsed conditions of a write. At most one of ``session`` and ``key_digest`` is set."""

    condition: Condition | None
    session: bytes | None  # the session id
    sequence: int
    results_kept: int  # how many results the session must retain
    key_digest: bytes | None  # of the idempotency key


type HeaderValues = tuple[bytes | None, bool, ConditionHeaders | WriteConditions | None]
"""``RequestHeaders`` as a cheaper plain tuple, in which session headers may already be parsed."""
