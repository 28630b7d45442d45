"""Parses the ``ttl`` and ``session`` parameters of a write.

With ``ttl``, a duration such as 15s, a key expires that long after its last write. With
``session``, it is deleted when that session ends.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.http.responses import Problem, bad_request
from anchor.api.http.target import parse_duration, parse_session_id
from anchor.fsm import Lifetime, session_id

if TYPE_CHECKING:
    from collections.abc import Mapping

EXPIRY_PARAMETERS = ("ttl", "session")
MAX_TTL_SECONDS = 365 * 86_400

_BAD_TTL = "ttl is not a duration from 1s to 8760h, such as 15s or 5m"
_TTL_AND_SESSION = "a key may have a ttl or a session, but not both"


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
