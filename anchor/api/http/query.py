"""Parses query strings, and the revisions and durations in them."""

from __future__ import annotations

import re
from urllib.parse import unquote_to_bytes

from anchor.api.http.key_path import BAD_ESCAPE
from anchor.api.http.responses import bad_request

_REVISION = re.compile(rb"[0-9]{1,19}")
_MAX_REVISION = 2**63 - 1
_SECONDS = re.compile(rb"([0-9]{1,9}(?:\.[0-9]{0,9})?)(ms|s|m|h)?")
_UNITS = {b"ms": 0.001, b"s": 1.0, None: 1.0, b"m": 60.0, b"h": 3600.0}


def parse_revision(text: bytes, name: str) -> int:
    """Parse a revision; raises Problem."""
    if not _REVISION.fullmatch(text) or not int(text):
        raise bad_request(f"{name} is not a positive integer")
    if int(text) > _MAX_REVISION:
        raise bad_request(f"{name} is {int(text)}, but no revision is above {_MAX_REVISION}")
    return int(text)


def parse_duration(text: bytes, name: str) -> float:
    """Parse a duration into seconds, the default unit; raises Problem."""
    match = _SECONDS.fullmatch(text)
    if match is None:
        raise bad_request(f"{name} is not a duration, such as 30s or 5m")
    return float(match[1]) * _UNITS[match[2]]


def parse_choice(parameters: dict[str, bytes], name: str, default: bytes, other: bytes) -> bool:
    """Return whether a parameter has the other of its two values; raises Problem."""
    value = parameters.get(name, default)
    if value not in {default, other}:
        raise bad_request(f"{name} is not {other.decode()} or {default.decode()}")
    return value == other


def parse_query(query: bytes, known: tuple[str, ...]) -> dict[str, bytes]:
    """Parse a form-encoded query, in which a plus is a space; raises Problem."""
    parameters: dict[str, bytes] = {}
    for field in filter(None, query.split(b"&")):
        encoded_name, _, value = field.partition(b"=")
        name = encoded_name.decode("latin-1")
        if name not in known:
            detail = f"there is no parameter {name[:40]!r}; there are {', '.join(known)}"
            raise bad_request(f"{detail}; a ? in a key is written %3F")
        if name in parameters:
            raise bad_request(f"the parameter {name} appears twice")
        if BAD_ESCAPE.search(value):
            raise bad_request(f"a % in {name} is not followed by two hexadecimal digits")
        parameters[name] = unquote_to_bytes(value.replace(b"+", b" "))
    return parameters
