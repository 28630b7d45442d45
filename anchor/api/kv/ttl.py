"""Describes the expiry of keys. A session id is a secret, so responses have only its number."""

from __future__ import annotations

from binascii import hexlify
from typing import TYPE_CHECKING

from anchor.api.http.responses import Problem
from anchor.api.http.target import parse_session_id
from anchor.api.sessions import missing_session_error
from anchor.fsm import AbortReason, Lifetime

if TYPE_CHECKING:
    from anchor.fsm import Expiry
    from anchor.node.store import Store

# Only the stored result of a write from before protocol 5, which limited sessions, has this error.
_SESSION_FULL = "the session was full when this write was first sent; send it as a new write"


def attach_error(reason: AbortReason | None, expiry: Lifetime | None, store: Store) -> Problem:
    """Return the error for a key that could not be attached to its session.

    The code starts with ``key_`` because the write itself may belong to another session that is
    still alive, and the client must distinguish the two.
    """
    if expiry is None or reason is not AbortReason.NO_SESSION:
        return Problem(409, "session_full", _SESSION_FULL)
    problem = missing_session_error(parse_session_id(hexlify(expiry.session)), store)
    detail = f"the key cannot be attached to that session: {problem}"
    return Problem(problem.status, f"key_{problem.code}", detail)


def describe_expiry(expiry: Expiry | None) -> dict[str, object]:
    """Return the ``ends`` field of a key, or no fields if the key does not expire."""
    if expiry is None:
        return {}
    if expiry.session:
        return {"ends": {"session": expiry.session[:8].hex()}}
    seconds = expiry.ttl_ms / 1000
    return {"ends": {"ttl_seconds": int(seconds) if seconds.is_integer() else seconds}}


def describe_current_expiry(expiry: Expiry | None, store: Store) -> dict[str, object]:
    """Like ``describe_expiry``, but with the seconds left unless the key or session is renewed."""
    fields = describe_expiry(expiry)
    if expiry is None:
        return fields
    left = {"seconds_left": round(store.state.seconds_left(expiry), 1)}
    return {name: {**content, **left} for name, content in fields.items()}  # type: ignore[dict-item]
