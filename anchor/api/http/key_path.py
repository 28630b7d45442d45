"""Extracts the key from a request target, byte for byte.

The raw target from the request line is used, because a router that decodes or normalizes it cannot
distinguish ``/`` from ``%2F``. See RFC 9112 §3.2 for the target forms and RFC 3986 §2.1 for
percent-encoding.
"""

from __future__ import annotations

import re
from urllib.parse import unquote_to_bytes

from anchor.api.http.responses import Problem, bad_request

KEY_PREFIX = b"/kv/"
KEY_ROUTE = "/kv/{key}"

# The characters of RFC 3986 §3.2.2 and of a port. The grammar is not checked.
HOST = re.compile(rb"[A-Za-z0-9\-._~%!$&'()*+,;=:\[\]]*")
_ABSOLUTE_FORM = re.compile(rb"[A-Za-z][A-Za-z0-9+.\-]*://[^/?#]*")
# Integers, because searching for one is ten times as fast as searching for a bytes object.
_QUERY, _FRAGMENT, _ESCAPE = b"?#%"
BAD_ESCAPE = re.compile(rb"%(?![0-9A-Fa-f]{2})")


def origin_form(target: bytes) -> bytes:
    """Strip scheme and authority off a target in absolute form."""
    if target[:1] != b"/" and (absolute := _ABSOLUTE_FORM.match(target)):
        return target[absolute.end() :] or b"/"
    return target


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
