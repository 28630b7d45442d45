"""Decodes the target of a request: the key in its path, and its query.

The raw target from the request line is used, because a router that decodes or normalizes it cannot
distinguish ``/`` from ``%2F``. See RFC 9112 §3.2 for the target forms and RFC 3986 §2.1 for
percent-encoding.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import NamedTuple
from urllib.parse import quote, unquote_to_bytes

from anchor.api.http.responses import Problem, bad_request
from anchor.conventions.durations import parse_milliseconds

KEY_PREFIX = b"/kv/"
KEY_ROUTE = "/kv/{key}"
KEY_IN_QUERY = b"/kv/?"

# The characters of RFC 3986 §3.2.2 and of a port. The grammar is not checked.
HOST = re.compile(rb"[A-Za-z0-9\-._~%!$&'()*+,;=:\[\]]*")
_SESSION_ID = re.compile(rb"[0-9A-Fa-f]{32}")
_ABSOLUTE_FORM = re.compile(rb"[A-Za-z][A-Za-z0-9+.\-]*://[^/?#]*")
# Integers, because searching for one is ten times as fast as searching for a bytes object.
_QUERY, _FRAGMENT, _ESCAPE = b"?#%"
_PREFIX_PARAMETER = re.compile(rb"(?:^|&)(?:recurse|recursive|keys|prefix)(?:$|[=&])")
BAD_ESCAPE = re.compile(rb"%(?![0-9A-Fa-f]{2})")


def origin_form(target: bytes) -> bytes:
    """Strip scheme and authority off a target in absolute form."""
    if target[:1] != b"/" and (absolute := _ABSOLUTE_FORM.match(target)):
        return target[absolute.end() :] or b"/"
    return target


def path_form(target: bytes) -> bytes:
    """Convert ``/kv/?key=K&…``, which no proxy rewrites, to ``/kv/K?…``. Keep any other target."""
    if not target.startswith(KEY_IN_QUERY):
        return target
    fields = target[len(KEY_IN_QUERY) :].split(b"&")
    named = next((each for each in fields if each.startswith(b"key=")), None)
    if named is None:
        return target
    fields.remove(named)
    key = named.removeprefix(b"key=").replace(b"+", b"%20").replace(b"?", b"%3F")
    return KEY_PREFIX + key + (b"?" + b"&".join(fields) if fields else b"")


def parse_key(target: bytes, max_key_bytes: int) -> bytes:
    """Return the key in an origin-form target under ``/kv/``; raises Problem."""
    encoded = target[len(KEY_PREFIX) :]
    if _QUERY in encoded or _FRAGMENT in encoded:
        raise bad_request("the key contains a reserved character: write ? as %3F and # as %23")
    if _ESCAPE not in encoded:
        key = encoded
    elif BAD_ESCAPE.search(encoded):
        raise bad_request("a % in the key is not followed by two hexadecimal digits")
    else:
        key = unquote_to_bytes(encoded)
    if not 0 < len(key) <= max_key_bytes:
        raise key_length_error(key, max_key_bytes)
    return key


def key_length_error(key: bytes, max_key_bytes: int) -> Problem:
    """Return the error for a key that is empty or too long."""
    if not key:
        return bad_request("the key is empty")
    detail = f"the key has {len(key)} bytes; at most {max_key_bytes} are allowed"
    return Problem(400, "key_too_large", detail)


def add_prefix_hint(problem: Problem, method: str, key: bytes) -> None:
    """Point the error of a GET or a DELETE to the route for prefixes."""
    action, prefix = "list" if method == "GET" else "delete", quote(key) or "PREFIX"
    problem.extra = {"hint": f"to {action} keys by prefix, use {method} /kv?prefix={prefix}"}


def add_hint_for_query(problem: Problem, method: str, target: bytes) -> None:
    """Add that hint if the target has a parameter for prefixes of Consul or of etcd's v2 API."""
    path, _, query = target.partition(b"?")
    if _PREFIX_PARAMETER.search(query):
        add_prefix_hint(problem, method, unquote_to_bytes(path[len(KEY_PREFIX) :]))


_REVISION = re.compile(rb"[0-9]{1,19}")
_MAX_REVISION = 2**63 - 1


def parse_revision(text: bytes, name: str) -> int:
    """Parse a revision; raises Problem."""
    if not _REVISION.fullmatch(text) or not int(text):
        raise bad_request(f"{name} is not a positive integer")
    if int(text) > _MAX_REVISION:
        raise bad_request(f"{name} is {int(text)}, but no revision is above {_MAX_REVISION}")
    return int(text)


def parse_duration(text: bytes, name: str) -> float:
    """Parse a duration into seconds, the default unit; raises Problem."""
    milliseconds = parse_milliseconds(text.decode("latin-1"), 1000)
    if milliseconds is None:
        raise bad_request(f"{name} is not a duration, such as 30s or 5m")
    return float(milliseconds) / 1000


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


class SessionId(NamedTuple):
    """The two parts of a session id, which :mod:`anchor.api.sessions` explains."""

    number: int
    token: int

    def __str__(self) -> str:
        return f"{self.number:016x}{self.token:016x}"


@lru_cache(maxsize=1024)
def parse_session_id(text: bytes) -> SessionId:
    """Parse a session id; raises Problem."""
    if not _SESSION_ID.fullmatch(text):
        raise Problem(400, "bad_session", "the session is not 32 hexadecimal digits")
    return SessionId(int(text[:16], 16), int(text[16:], 16))
