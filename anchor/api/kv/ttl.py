"""When a key ends: how it is asked for, and how it is told.

``ttl`` is a time, like 15s: the key ends so long after it was written last. ``session`` is the id
of one, with which it ends. That id is a secret, so nobody is told more than the session's number.
"""

from __future__ import annotations

from binascii import hexlify
from typing import TYPE_CHECKING

from anchor.api.http.query import seconds_of
from anchor.api.http.responses import Problem, bad_request
from anchor.api.sessions import no_session, parse_id
from anchor.fsm import MOST_HELD, Ends, Impossible, session_id

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.api.store import Store
    from anchor.fsm import Ending

NAMES = ("ttl", "session")
TTL_SECONDS_MAX = 365 * 86_400

_BAD_TTL = "ttl is not a time from 1s to 8760h, like 15s or 5m"
_BOTH = "a key ends by its ttl or with its session, not by both"
_FULL = (
    f"a session holds at most {MOST_HELD.keys} keys, and {MOST_HELD.size_bytes >> 20} MiB in them"
)


def ends_of(asked: Mapping[str, bytes]) -> Ends | None:
    """Read what the fields ``ttl`` and ``session`` say, if there are any; raises a Problem."""
    ttl, session = map(asked.get, NAMES)
    if ttl is not None and session is not None:
        raise bad_request(_BOTH)
    if session is not None:
        return Ends(session=session_id(*parse_id(session)))
    if ttl is None:
        return None
    try:
        seconds = seconds_of(ttl, "ttl")
    except Problem:
        raise bad_request(_BAD_TTL) from None
    if not 1 <= seconds <= TTL_SECONDS_MAX:
        raise bad_request(_BAD_TTL)
    return Ends(round(seconds * 1000))


def ends_of_texts(fields: Mapping[str, object]) -> Ends | None:
    """Do the same for fields of a JSON object."""
    asked = {}
    for name in NAMES:
        if name in fields:
            text = fields[name]
            if not isinstance(text, str):
                raise bad_request(f'"{name}" is text')
            asked[name] = text.encode(errors="replace")
    return ends_of(asked) if asked else None


def why_not(why: int, ends: Ends | None, store: Store) -> Problem:
    """Say why a key could not be written that shall end so; ``why`` is one of Impossible.

    The write itself may be another session's, which goes on: a client has to tell them apart.
    """
    if ends is None or why != Impossible.NO_SESSION:
        return Problem(409, "session_full", _FULL)
    problem = no_session(parse_id(hexlify(ends.session)), store)
    detail = f"the key cannot end with that session: {problem}"
    return Problem(problem.status, f"key_{problem.code}", detail)


def described(ending: Ending | None) -> dict[str, object]:
    """Give the field that says by what a key ends; none if it stays."""
    if ending is None:
        return {}
    if ending.session:
        return {"ends": {"session": ending.session[:8].hex()}}
    seconds = ending.ttl_ms / 1000
    return {"ends": {"ttl_seconds": int(seconds) if seconds.is_integer() else seconds}}


def described_now(ending: Ending | None, store: Store) -> dict[str, object]:
    """Do the same for a key as it is now: in how many seconds it ends, if nobody does anything."""
    fields = described(ending)
    if ending is None:
        return fields
    left = {"seconds_left": round(store.seconds_left(ending), 1)}
    return {name: {**content, **left} for name, content in fields.items()}  # type: ignore[dict-item]
