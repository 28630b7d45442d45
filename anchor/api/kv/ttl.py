"""Key expiry: parses the ``ttl`` and ``session`` parameters and describes expiry in responses.

With ``ttl``, a duration such as 15s, a key expires that long after its last write. With
``session``, it is deleted when that session ends. A session id is a secret, so responses contain
only the session's number.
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

_BAD_TTL = "ttl is not a duration from 1s to 8760h, such as 15s or 5m"
_BOTH = "a key may have a ttl or a session, but not both"
_FULL = (
    f"a session holds at most {MOST_HELD.keys} keys, and {MOST_HELD.size_bytes >> 20} MiB in them"
)


def ends_of(asked: Mapping[str, bytes]) -> Ends | None:
    """Parse ``ttl`` or ``session``; return None if neither is given. Raises Problem."""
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
    """Parse the same parameters from the fields of a JSON object."""
    asked = {}
    for name in NAMES:
        if name in fields:
            text = fields[name]
            if not isinstance(text, str):
                raise bad_request(f'"{name}" is text')
            asked[name] = text.encode(errors="replace")
    return ends_of(asked) if asked else None


def why_not(why: int, ends: Ends | None, store: Store) -> Problem:
    """Return the error for a key that could not be attached to its session.

    ``reason`` is an ``Impossible`` value. The code starts with ``key_`` because the write itself
    may belong to another session that is still alive, and the client must distinguish the two.
    """
    if ends is None or why != Impossible.NO_SESSION:
        return Problem(409, "session_full", _FULL)
    problem = no_session(parse_id(hexlify(ends.session)), store)
    detail = f"the key cannot be attached to that session: {problem}"
    return Problem(problem.status, f"key_{problem.code}", detail)


def described(ending: Ending | None) -> dict[str, object]:
    """Return the ``ends`` field of a key, or no fields if the key does not expire."""
    if ending is None:
        return {}
    if ending.session:
        return {"ends": {"session": ending.session[:8].hex()}}
    seconds = ending.ttl_ms / 1000
    return {"ends": {"ttl_seconds": int(seconds) if seconds.is_integer() else seconds}}


def described_now(ending: Ending | None, store: Store) -> dict[str, object]:
    """Like ``describe_expiry``, but with the seconds left unless the key or session is renewed."""
    fields = described(ending)
    if ending is None:
        return fields
    left = {"seconds_left": round(store.seconds_left(ending), 1)}
    return {name: {**content, **left} for name, content in fields.items()}  # type: ignore[dict-item]
