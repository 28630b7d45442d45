"""What a request asks for in its header fields: either path gathers it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm import Condition


class ConditionFields(NamedTuple):
    """On what conditions a request shall be done; None for a field that is not there."""

    if_match: bytes | None = None
    if_none_match: bytes | None = None
    session: bytes | None = None
    sequence: bytes | None = None
    acked: bytes | None = None
    idempotency_key: bytes | None = None


CONDITION_NAMES = (
    "If-Match",
    "If-None-Match",
    "X-Session",
    "X-Sequence",
    "X-Acked",
    "Idempotency-Key",
)
"""The names of those fields, in their order."""


class Asked(NamedTuple):
    """What the fields say that mean something under ``/kv/``.

    Their values are as they were sent, less the blanks around them. ``conditions`` is None where
    there is none of them, as in most requests.
    """

    consistency: bytes | None = None
    as_json: bool = False
    conditions: ConditionFields | None = None


class WriteConditions(NamedTuple):
    """What the fields mean to a write. At most one of session and key is there."""

    condition: Condition | None
    session: bytes | None  # its id
    sequence: int
    kept: int  # answers, of the session
    key_digest: bytes | None  # of the idempotency key


AskedValues: TypeAlias = "tuple[bytes | None, bool, ConditionFields | WriteConditions | None]"
"""``Asked`` without names, which take longer to make; a place in a session may be read."""

# The state machine has the same. But the parent process reads this file, and shall not load that.
named: Callable[[type[Any], tuple[Any, ...]], Any] = tuple.__new__
"""Makes a NamedTuple of a tuple as its ``_make`` does, in half the time."""
