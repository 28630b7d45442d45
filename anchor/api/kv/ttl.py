"""Key expiry: parses the ``ttl`` and ``session`` parameters and describes expiry in responses.

With ``ttl``, a duration such as 15s, a key expires that long after its last write. With
``session``, it is deleted when that session ends. A session id is a secret, so responses contain
only the session's number.
"""

from __future__ import annotations

from binascii import hexlify
from typing import TYPE_CHECKING

from anchor.api.http.responses import Problem, bad_request
from anchor.api.http.target import parse_duration
from anchor.api.sessions import missing_session_error, parse_session_id
from anchor.fsm import AbortReason, Lifetime, session_id

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.fsm import Expiry
    from anchor.node.store import Store

EXPIRY_PARAMETERS = ("ttl", "session")
MAX_TTL_SECONDS = 365 * 86_400

_BAD_TTL = "ttl is not a duration from 1s to 8760h, such as 15s or 5m"
_TTL_AND_SESSION = "a key may have a ttl or a session, but not both"
# Only the stored result of a write from before protocol 5, which limited sessions, has this error.
_SESSION_FULL = "the session was full when this write was first sent; send it as a new write"


def parse_expiry(parameters: Mapping[str, bytes]) -> Lifetime | None:
    """Parse ``ttl`` or ``session``; return None if neither is given. Raises Problem."""
    ttl, session = map(parameters.get, EXPIRY_PARAMETERS)
    if ttl is not None and session is not None:
        raise bad_request(_TTL_AND_SESSION)
    if session is not None:
        return Lifetime(session=session_id(*parse_session_id(session)))
    if ttl is None:
        return None
    try:
        seconds = parse_duration(ttl, "ttl")
    except Problem:
        raise bad_request(_BAD_TTL) from None
    if not 1 <= seconds <= MAX_TTL_SECONDS:
        raise bad_request(_BAD_TTL)
    return Lifetime(round(seconds * 1000))


def parse_expiry_fields(fields: Mapping[str, object]) -> Lifetime | None:
    """Parse the same parameters from the fields of a JSON object."""
    parameters = {}
    for name in EXPIRY_PARAMETERS:
        if name in fields:
            text = fields[name]
            if not isinstance(text, str):
                raise bad_request(f'"{name}" must be a string')
            parameters[name] = text.encode(errors="replace")
    return parse_expiry(parameters) if parameters else None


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
