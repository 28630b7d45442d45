"""The fast HTTP parser, for common single-key requests, keep-alives and unary etcd calls.

It is deliberately strict: any unusual request is left to Gunicorn's parser, which produces the
errors. It must never accept a request that Gunicorn's parser would reject.

The regular expressions use possessive quantifiers, so they examine each byte once whatever the
input.
"""

from __future__ import annotations

import re
from binascii import unhexlify

from anchor.api.http.key_json import wants_json
from anchor.api.http.request_headers import (
    ConditionHeaders,
    HeaderValues,
    WriteConditions,
)
from anchor.api.http.target import HOST, path_form
from anchor.api.http.wsgi import CONDITION_HEADER_NAMES
from anchor.conventions.bounded_cache import BoundedCache
from anchor.security.auth_header import parse_authorization
from anchor.settings import decode_message

MAX_LINE_BYTES = 16 << 10  # a fully escaped key of 4 KiB, and a margin
MAX_HEAD_BYTES = 32 << 10
MAX_FIELD_BYTES = 17 << 10  # a JWT of 16 KiB, which has many groups, and a margin

GATEWAY_PREFIX = b"/v3/"  # etcd's JSON gateway
GATEWAY_ROUTE = "/v3/{call:path}"
GATEWAY_CALLS = "kv/range", "kv/put", "kv/txn", "kv/deleterange"  # those that this parser accepts
SESSIONS_PREFIX = b"/sessions/"
KEEP_ALIVE_ROUTE = "/sessions/{session}/keepalive"

# Queries are rare and left to Falcon, except for ttl and session, which clients send often.
_LINE = re.compile(
    rb"((P)[A-Z]{2,5}+|[A-Z]{3,6}+) "
    rb"(/kv/[!->@-~]*+(?(2)(?:\?(?:ttl|session)=[0-9A-Za-z.]{1,40}+)?)) HTTP/1\.1\r\n"
)
# A key in the query, without any other parameter.
_KEY_QUERY_LINE = re.compile(rb"((P)UT|GET|DELETE) (/kv/\?key=[A-Za-z0-9/%._~-]++) HTTP/1\.1\r\n")
# The frequent calls of etcd's JSON gateway, and the keep-alives of a lock's waiters.
_CALL_LINE = re.compile(
    rb"((P)OST) (/v3/(?:%b)|/sessions/[0-9a-f]{32}/keepalive) HTTP/1\.1\r\n"
    % "|".join(GATEWAY_CALLS).encode()
)
# RFC 9110 §5.6.2 and §5.5: a token, then visible, blank or non-ASCII characters. No line starts
# with a blank, so there is no line folding. Only a token may be longer than ``_CONDITIONS`` allow.
_FIELDS = re.compile(
    rb"(?>(?:\r\n(?:[Aa]uthorization:[\t -~\x80-\xff]{0,%d}+"
    rb"|[!#$%%&'*+.^_`|~0-9A-Za-z-]++:[\t -~\x80-\xff]{0,4096}+)){0,64})\r\n\r\n"
    % (MAX_FIELD_BYTES - len(b"Authorization:\r\n"))
)
# The headers that differ from request to request.
_CONDITIONS = re.compile(
    rb"\r\n(?=[IXix])(?i:(%s)):([\t -~\x80-\xff]{0,4096}+)(?=\r\n)"
    % "|".join(map(re.escape, CONDITION_HEADER_NAMES)).encode()
)
# The most common of these in their usual spelling, which is faster to match.
_IN_SESSION = re.compile(
    rb"\r\nX-Session: ([0-9a-f]{32})\r\nX-Sequence: ([1-9][0-9]{0,17}+)"
    rb"\r\nX-Acked: (0|[1-9][0-9]{0,17}+)(?=\r\n)"
)
_BY_KEY = re.compile(rb"\r\nIdempotency-Key: ([!-~]{1,255}+)(?=\r\n)")
_PARTIAL_LINE = re.compile(rb"[A-Z]{0,6}+(?: (?:/[!-~]*+(?: [HTP/1.]*+\r?)?)?)?")

_CLOSES = {b"close": True, b"keep-alive": False}
_WITH_BODY = frozenset((b"PUT", b"POST"))
_METHODS = _WITH_BODY | {b"GET", b"HEAD", b"DELETE"}

# The headers that matter to this parser. All others are ignored.
_HOST, _LENGTH, _CONNECTION, _CONSISTENCY, _ACCEPT, _TYPE, _AUTHORIZATION, _UNSUPPORTED = range(
    1, 9
)
_LANGUAGE, _FETCH_MODE, _MESSAGE = -1, -2, -3
_HEADER_KINDS = {
    b"host": _HOST,
    b"content-length": _LENGTH,
    b"connection": _CONNECTION,
    b"x-consistency": _CONSISTENCY,
    b"accept": _ACCEPT,
    b"content-type": _TYPE,  # ignored, but must not be repeated
    b"authorization": _AUTHORIZATION,
    b"x-message": _MESSAGE,
    b"transfer-encoding": _UNSUPPORTED,
    b"trailer": _UNSUPPORTED,
    b"te": _UNSUPPORTED,
    b"expect": _UNSUPPORTED,
    b"upgrade": _UNSUPPORTED,
    b"content-range": _UNSUPPORTED,
    # Browsers send these, and the request needs the checks in origin_policy.py.
    b"origin": _UNSUPPORTED,
    b"sec-fetch-site": _UNSUPPORTED,
    b"accept-language": _LANGUAGE,  # also marks a browser, unless the next one is present
    b"sec-fetch-mode": _FETCH_MODE,
}
_CONDITION_INDEXES = {
    name.lower().encode(): position for position, name in enumerate(CONDITION_HEADER_NAMES)
}
_COMMON_SPELLINGS = {
    spelling: parsed
    for name, parsed in _HEADER_KINDS.items()
    for spelling in (name, name.title(), name.upper())
}


class IncompleteError(Exception):
    """The request head is incomplete, and may still turn out to be acceptable."""


type RequestHead = tuple[bytes, bytes, HeaderValues, int, int, bool, bytes | None, str]
"""A parsed head: method, target, options, body length, head length, whether to close the connection
after the response, the bearer token, if any, and the message for the history.
"""

# Parsed headers: options, body length, whether to close the connection, token and message.
type _Headers = tuple[HeaderValues, int | None, bool, bytes | None, str]


def parse_head(buffer: bytes, max_body_bytes: int) -> RequestHead | None:
    """Parse a request head. Return None if it is left to Gunicorn. Raises IncompleteError."""
    line = _LINE.match(buffer) or _CALL_LINE.match(buffer) or _KEY_QUERY_LINE.match(buffer)
    if line is None:
        if len(buffer) < MAX_LINE_BYTES and _PARTIAL_LINE.fullmatch(buffer):
            raise IncompleteError
        return None
    begin = line.end()
    head_bytes = buffer.find(b"\r\n\r\n", begin - 2) + 4
    if head_bytes < 4 and _may_be_incomplete(buffer, begin):
        raise IncompleteError
    fields = buffer[begin - 2 : head_bytes]
    parsed = _header_cache.get(fields) or _parse_headers(fields)
    method, _, target = line.groups()
    if line.re is _KEY_QUERY_LINE:
        target = path_form(target)
    if (
        parsed is None
        or method not in _METHODS
        or begin > MAX_LINE_BYTES
        or not 4 <= head_bytes <= MAX_HEAD_BYTES
    ):
        return None
    options, body_bytes, close, token, message = parsed
    if body_bytes is None:
        body_bytes = 0
    elif body_bytes > max_body_bytes or method not in _WITH_BODY:
        return None
    return method, target, options, body_bytes, head_bytes, close, token, message


def _may_be_incomplete(buffer: bytes, begin: int) -> bool:
    """Whether the incomplete headers may still turn out to be acceptable."""
    return len(buffer) < MAX_HEAD_BYTES and b"\n\n" not in buffer[begin - 1 :]


# Apart from conditions, a client sends the same headers with each request, so they are cached. That
# saves 5 to 7 µs of CPU time, out of about 27 for a lease read and 200 for a write (measured on
# ``parse_head`` with and without the cache, best of 30 rounds). It holds the headers of about 2,500
# clients that each have a JWT.
_header_cache: BoundedCache[bytes, _Headers] = BoundedCache(4 << 20)
# Tokens are interned, so that they can be compared by identity.
_tokens: BoundedCache[bytes, bytes] = BoundedCache(4 << 20)


def _parse_headers(block: bytes) -> _Headers | None:
    """Parse a header block, from the first CRLF to the empty line. Return None if it is unusual."""
    parsed = _parse_retry_headers(block)
    if parsed is not None:
        return parsed
    parts = _CONDITIONS.split(block)  # constant text, name, value, constant text, ...
    if len(parts) == 1:
        return _parse_constant_headers(block)
    conditions: list[bytes | None] = [None] * len(CONDITION_HEADER_NAMES)
    for name, value in zip(parts[1::3], parts[2::3], strict=True):
        position = _CONDITION_INDEXES[name.lower()]
        if conditions[position] is not None:
            return None
        conditions[position] = value.strip()
    common = b"".join(parts[::3])
    parsed = _header_cache.get(common) or _parse_constant_headers(common)
    return None if parsed is None else _with_conditions(parsed, ConditionHeaders(*conditions))


def _parse_retry_headers(block: bytes) -> _Headers | None:
    """Parse headers that are cached, except for a session sequence or an idempotency key."""
    in_session = _IN_SESSION.split(block, 1)
    if len(in_session) > 1:
        before, session, sequence, acked, after = in_session
        cached = _header_cache.get(before + after)
        number = int(sequence)
        if cached is None or int(acked) != number - 1:  # the latter is rare or invalid
            return None
        position = WriteConditions(None, unhexlify(session), number, 1, None)
        return _with_conditions(cached, position)
    by_key = _BY_KEY.split(block, 1)
    if len(by_key) > 1:
        before, idempotency_key, after = by_key
        cached = _header_cache.get(before + after)
        if cached is not None:
            fields = ConditionHeaders(None, None, None, None, None, idempotency_key)
            return _with_conditions(cached, fields)
    return None


def _with_conditions(parsed: _Headers, conditions: ConditionHeaders | WriteConditions) -> _Headers:
    (consistency, as_json, _), body_bytes, close, token, message = parsed
    return (consistency, as_json, conditions), body_bytes, close, token, message


def _parse_constant_headers(block: bytes) -> _Headers | None:
    """Parse a header block that has no conditions, and cache the result."""
    if not _FIELDS.fullmatch(block):
        return None
    fields = _relevant_fields(block[2:-4])
    if fields is None or (_LANGUAGE in fields and _FETCH_MODE not in fields):
        return None
    try:
        message = decode_message(fields[_MESSAGE]) if _MESSAGE in fields else ""
    except ValueError:
        return None
    close = _CLOSES.get(fields.get(_CONNECTION, b"keep-alive").lower())
    host = fields.get(_HOST)
    if close is None or host is None or not HOST.fullmatch(host):
        return None
    length = fields.get(_LENGTH)
    if length is not None and not (length.isdigit() and len(length) <= 10):
        return None
    options = (fields.get(_CONSISTENCY), wants_json(fields.get(_ACCEPT)), None)
    token = parse_authorization(fields.get(_AUTHORIZATION))
    if token is not None:
        token = _tokens.get(token) or _tokens.add(token, token, len(token))
    parsed = options, None if length is None else int(length), close, token, message
    return _header_cache.add(block, parsed, len(block))


def _relevant_fields(lines: bytes) -> dict[int, bytes] | None:
    """Return the values of the relevant headers by kind, or None if one needs Gunicorn."""
    found: dict[int, bytes] = {}
    for line in lines.split(b"\r\n"):
        name, _, value = line.partition(b":")
        parsed = _COMMON_SPELLINGS.get(name) or _HEADER_KINDS.get(name.lower())
        if parsed is not None:
            if parsed == _UNSUPPORTED or parsed in found:
                return None
            found[parsed] = value.strip(b" \t")
    return found
