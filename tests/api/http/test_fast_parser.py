"""The fast parser accepts only requests that Gunicorn's parser reads in the same way."""

from __future__ import annotations

import random
from binascii import hexlify
from collections.abc import Callable

import pytest
from gunicorn.config import Config
from gunicorn.http.message import Request
from gunicorn.http.unreader import IterUnreader
from hypothesis import given
from hypothesis import strategies as st

from anchor.api.http import fast_parser as parser_module
from anchor.api.http.fast_parser import IncompleteError, parse_head
from anchor.api.http.key_json import wants_json
from anchor.api.http.request_headers import (
    ConditionHeaders,
    HeaderValues,
    RequestHeaders,
    WriteConditions,
)
from anchor.api.http.responses import Problem
from anchor.api.http.wsgi import CONDITION_HEADER_NAMES
from anchor.api.kv import preconditions as api_conditions
from anchor.api.server.application import options
from anchor.conventions.bounded_cache import BoundedCache
from anchor.security.auth_header import parse_authorization
from anchor.settings import decode_message
from tests.support.api.http_samples import FIELDS, IN_SESSION, LINES, SESSION
from tests.support.plugins.seeds import SEED
from tests.support.scale import scaled

LIMIT = 1000


SIMPLE_PUT = b"PUT /kv/k HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\n"


def test_a_simple_request_is_parsed() -> None:
    payload = b"PUT /kv/%2F HTTP/1.1\r\nhOst: h\r\nCONTENT-LENGTH: 5\r\nA: b\r\n\r\nvalue"
    assert parse_head(payload, LIMIT) == (
        b"PUT",
        b"/kv/%2F",
        RequestHeaders(),
        5,
        len(payload) - 5,
        False,
        None,
        "",
    )
    payload = b"GET /kv/a HTTP/1.1\r\nConnection: Close\r\nX-Consistency: lease\r\nHost:\r\n\r\n"
    assert parse_head(payload, LIMIT) == (
        b"GET", b"/kv/a", RequestHeaders(b"lease"), 0, len(payload), True, None, "",
    )  # fmt: skip


@pytest.mark.parametrize("query", [b"ttl=15s", b"ttl=1.5", b"session=" + 32 * b"f"])
def test_a_put_with_a_ttl_or_session_is_accepted(query: bytes) -> None:
    """Other queries and methods are left to Gunicorn."""
    payload = SIMPLE_PUT.replace(b"/k ", b"/k?" + query + b" ")
    parsed = parse_head(payload, LIMIT)
    assert parsed is not None
    assert parsed[:2] == (b"PUT", b"/kv/k?" + query)
    read = payload.replace(b"PUT", b"GET").replace(b"Content-Length: 5\r\n", b"")
    for unusual in (
        read,
        read.replace(b"GET", b"DELETE"),
        payload.replace(query, b""),
        payload.replace(query, query + b"&" + query),
        payload.replace(query, b"lease=5"),
    ):
        assert parse_head(unusual, LIMIT) is None


def parse_options(*lines: bytes) -> HeaderValues | None:
    """Return the options of a request with these header lines; None if it is not accepted."""
    payload = b"\r\n".join([b"PUT /kv/k HTTP/1.1", b"A: b", *lines, b"Host: h", b"", b""])
    parsed = parse_head(payload, LIMIT)
    return None if parsed is None else parsed[2]


def parse_raw_options(*lines: bytes) -> RequestHeaders | None:
    """Like ``parse_options``, with the conditions in their unparsed form."""
    found = parse_options(*lines)
    if found is None:
        return None
    consistency, as_json, conditions = found
    return RequestHeaders(consistency, as_json, conditions and as_sent(conditions))


def as_sent(conditions: ConditionHeaders | WriteConditions) -> ConditionHeaders:
    """Convert parsed conditions back to header values."""
    if isinstance(conditions, ConditionHeaders):
        return conditions
    _, session, sequence, kept, _ = conditions
    assert session is not None
    return ConditionHeaders(
        None, None, hexlify(session), b"%d" % sequence, b"%d" % (sequence - kept)
    )


@pytest.mark.parametrize("round_number", [1, 2])
def test_conditions_are_recognised(round_number: int) -> None:
    """In any order and case, with and without cached headers."""
    assert round_number
    expected_headers = ConditionHeaders(session=SESSION, sequence=b"5", acked=b"4")
    assert parse_raw_options(IN_SESSION) == RequestHeaders(conditions=expected_headers)
    assert parse_raw_options(IN_SESSION.lower()) == RequestHeaders(conditions=expected_headers)
    assert parse_raw_options(*reversed(IN_SESSION.split(b"\r\n"))) == RequestHeaders(
        conditions=expected_headers
    )
    assert parse_raw_options(
        IN_SESSION.replace(b": ", b":\t ").replace(b"\r", b" \t\r")
    ) == RequestHeaders(conditions=expected_headers)
    assert parse_raw_options(IN_SESSION, b"X-Consistency: x", b"accept: y") == RequestHeaders(
        b"x", conditions=expected_headers
    )
    assert parse_raw_options(IN_SESSION, b"accept: application/json") == RequestHeaders(
        as_json=True, conditions=expected_headers
    )
    assert parse_raw_options(IN_SESSION[:-12]) == RequestHeaders(
        conditions=expected_headers._replace(acked=None)
    )
    assert parse_raw_options(IN_SESSION, b'IF-MATCH: "7"') == RequestHeaders(
        conditions=expected_headers._replace(if_match=b'"7"')
    )
    assert parse_raw_options(b"Idempotency-Key: a b ") == RequestHeaders(
        conditions=ConditionHeaders(idempotency_key=b"a b")
    )
    assert parse_raw_options(b"If-None-Match:*") == RequestHeaders(
        conditions=ConditionHeaders(if_none_match=b"*")
    )
    assert parse_raw_options(b"If-None-Match:") == RequestHeaders(
        conditions=ConditionHeaders(if_none_match=b"")
    )
    assert parse_raw_options(b"X-If-Match: 1", b"A: X-Sequence: 4") == RequestHeaders()


@pytest.mark.parametrize("sequence", [b"0", b"1", b"5", b"05", b"40", b"9" * 18, b"9" * 19])
@pytest.mark.parametrize("acked", [b"0", b"4", b"04", b"39", b"9" * 17 + b"8"])
def test_the_usual_session_headers_are_parsed_directly(sequence: bytes, acked: bytes) -> None:
    """The result is the same as later parsing. Invalid values are left for that."""
    assert parse_options() is not None  # caches the other headers
    lines = (b"X-Session: " + SESSION, b"X-Sequence: " + sequence, b"X-Acked: " + acked)
    direct, read_later = parse_options(*lines), parse_options(*reversed(lines))
    assert direct is not None
    assert read_later is not None
    try:
        expected = api_conditions.parse_write_conditions(
            as_sent(read_later[2] or ConditionHeaders())
        )
    except Problem:
        assert direct == read_later
    else:
        assert (
            api_conditions.parse_write_conditions(as_sent(direct[2] or ConditionHeaders()))
            == expected
        )
        assert (direct[2] == expected) == (expected[3] == 1)


def session_headers(sequence: int, session: bytes = SESSION) -> ConditionHeaders:
    """Return the headers of a session write whose client has acknowledged all earlier ones."""
    return ConditionHeaders(None, None, session, b"%d" % sequence, b"%d" % (sequence - 1))


def test_cached_headers_do_not_affect_the_next_write_of_a_session() -> None:
    assert parse_options() is not None  # caches the other headers

    def parse(sequence: int, *more: bytes, session: bytes = SESSION) -> RequestHeaders | None:
        numbers = b"X-Sequence: %d\r\nX-Acked: %d" % (sequence, sequence - 1)
        return parse_raw_options(b"X-Session: " + session, numbers, *more)

    for sequence in (8, 9, 10, 11, 11, 10, 99):
        assert parse(sequence) == RequestHeaders(conditions=session_headers(sequence))
    assert parse(100, b"X-Consistency: x") == RequestHeaders(b"x", conditions=session_headers(100))
    assert parse(100, b"X-Consistency: x") == RequestHeaders(b"x", conditions=session_headers(100))
    assert parse(101, b'If-Match: "1"') == RequestHeaders(
        conditions=session_headers(101)._replace(if_match=b'"1"')
    )
    other = SESSION[::-1]
    assert parse(101, session=other) == RequestHeaders(conditions=session_headers(101, other))
    assert parse(102) == RequestHeaders(conditions=session_headers(102))
    assert parse(103, b"Transfer-Encoding: chunked") is None
    assert parse(103, b" folded") is None


@pytest.mark.parametrize("connection", [b"close", b"keep-alive"])
def test_session_headers_do_not_change_the_framing(connection: bytes) -> None:
    """Otherwise the next request would be misread."""
    head = b"PUT /kv/k HTTP/1.1\r\nConnection: %b\r\nContent-Length: %d\r\n%bHost: h\r\n\r\n"
    session_headers = b"X-Session: %b\r\nX-Sequence: %d\r\nX-Acked: %d\r\n"
    for sequence, body_bytes in enumerate((3, 3, 4, 4), 1):
        parse_head(head % (connection, body_bytes, b""), LIMIT)  # caches the other headers
        lines = head % (connection, body_bytes, session_headers % (SESSION, sequence, sequence - 1))
        payload = lines + b"x" * body_bytes + SIMPLE_PUT
        found = parse_head(payload, LIMIT)
        assert found is not None
        assert found[3:] == (body_bytes, len(lines), connection == b"close", None, "")


def test_headers_before_and_after_the_session_are_cached_together() -> None:
    """The parts of two different requests must not be combined."""
    lines = b"X-Session: %b\r\nX-Sequence: %%d\r\nX-Acked: %%d" % SESSION
    stale = b"X-Consistency: stale"
    for more in ((), (b"B: 1",)):
        assert parse_options(*more) is not None
        assert parse_options(*more, stale) is not None
    for sequence in (1, 2):
        expected_headers = parse_raw_options(lines % (sequence, sequence - 1))
        assert expected_headers == RequestHeaders(conditions=session_headers(sequence))
    assert parse_raw_options(b"B: 1", lines % (3, 2), stale) == RequestHeaders(
        b"stale", conditions=session_headers(3)
    )
    assert parse_raw_options(lines % (4, 3), stale) == RequestHeaders(
        b"stale", conditions=session_headers(4)
    )


def test_uncached_headers_before_the_session_are_parsed() -> None:
    lines = b"X-Session: %b\r\nX-Sequence: %%d\r\nX-Acked: %%d" % SESSION
    assert parse_options(lines % (1, 0)) is not None
    assert parse_options(lines % (2, 1)) is not None
    assert parse_options(b"TE: x", lines % (3, 2)) is None
    assert parse_options(b"Other: 1", lines % (3, 2)) is not None


@pytest.mark.parametrize("name", CONDITION_HEADER_NAMES)
@pytest.mark.parametrize("respell", [str.lower, str.upper, str.title, str.swapcase])
def test_repeated_conditions_are_left_to_gunicorn(name: str, respell: Callable[[str], str]) -> None:
    """It joins them into a list, whatever their case."""
    line = f"{name}: 1".encode()
    assert parse_options(line) is not None
    assert parse_options(line, f"{respell(name)}: 1".encode()) is None
    assert parse_options(IN_SESSION, line, f"{respell(name)}: 2".encode()) is None


def test_conditions_have_the_limits_of_other_headers() -> None:
    assert parse_options(b"Idempotency-Key:" + b"k" * 4096) is not None
    assert parse_options(b"Idempotency-Key:" + b"k" * 4097) is None
    assert parse_options(b"X-Session: " + SESSION + b"\r\nX-Sequence: " + b"5" * 4096) is None
    assert parse_options(IN_SESSION, b" folded") is None
    assert parse_options(IN_SESSION + b"\0") is None
    assert parse_options(IN_SESSION + b"\n") is None


def test_the_header_cache_is_bounded_and_ignores_conditions() -> None:
    parser_module._header_cache.clear()
    for number in range(2000):
        assert parse_options(b"X-Session: " + SESSION, b"X-Sequence: %d" % number) is not None
        assert (
            parse_options(b"idempotency-key: %d" % number, b'If-Match: "%d"' % number) is not None
        )
    assert len(parser_module._header_cache) == 1
    for number in range(300):
        assert parse_options(b"Authorization: Bearer %016384d" % number) is not None
    for cache in (parser_module._header_cache, parser_module._tokens):
        assert sum(map(len, cache)) <= 4 << 20


@pytest.mark.parametrize("token_bytes", [50, 1000, 16 << 10])
def test_constant_headers_are_parsed_once(
    monkeypatch: pytest.MonkeyPatch, token_bytes: int
) -> None:
    """The speed of the fast parser depends on this."""
    read: list[bytes] = []
    parse_constant = parser_module._parse_constant_headers

    def count(block: bytes) -> object:
        read.append(block)
        return parse_constant(block)

    monkeypatch.setattr(parser_module, "_header_cache", BoundedCache(4 << 20))
    monkeypatch.setattr(parser_module, "_parse_constant_headers", count)
    for number in range(3):
        for lines in ((), (IN_SESSION,), (b"Idempotency-Key: %d" % number,)):
            assert parse_options(b"Authorization: Bearer " + b"t" * token_bytes, *lines) is not None
    assert len(read) == 1


@pytest.mark.parametrize("length", range(len(SIMPLE_PUT)))
def test_every_prefix_of_a_head_is_incomplete(length: int) -> None:
    with pytest.raises(IncompleteError):
        parse_head(SIMPLE_PUT[:length], LIMIT)


@pytest.mark.parametrize(
    ("part", "unusual"),
    [
        (b"HTTP/1.1", b"HTTP/1.0"),
        (b"HTTP/1.1", b"HTTP/1.2"),
        (b"PUT", b"PATCH"),
        (b"PUT", b"put"),
        (b"PUT", b"GET"),
        (b"PUT", b"DELETE"),
        (b"/kv/k", b"/kv"),
        (b"/kv/k", b"/status"),
        (b"/kv/k", b"http://h/kv/k"),
        (b"/kv/k", b"*"),
        (b"/kv/k", b"/kv/\xc3\xa9"),
        (b"/kv/k", b"/kv/" + b"k" * 20_000),
        (b"Host: h\r\n", b""),
        (b"Host: h\r\n", b"Host: h\r\nHost: h\r\n"),
        (b"Host: h\r\n", b"Host: h h\r\n"),
        (b"Host: h\r\n", b"Host: h\r\nA: b\x0bc\r\n"),
        (b"Host: h\r\n", b"Host: h\r\n" + b"A: b\r\n" * 100),
        (b"Host: h\r\n", b"Host: h\r\nA: " + b"b" * 5000 + b"\r\n"),
        (b"Host: h\r\n", b"Host: h\r\nAuthorization: " + b"b" * 17_393 + b"\r\n"),
        (b": 5", b": 5\r\nContent-Length: 5"),
        (b": 5", b": 1001"),
        (b": 5", b": +5"),
        (b": 5", b": 5,5"),
        (b": 5", b": 0x5"),
        (b": 5", b": 5 5"),
        (b": 5", b":"),
        (b": 5", b": \xb2"),
        (b": 5", b": 00000000005"),
        (b": 5", b": 5\r\nTransfer-Encoding: chunked"),
        (b"Content-Length: 5", b"Transfer-Encoding: chunked"),
        (b"Content-Length: 5", b"transfer-encoding: identity"),
        (b"Content-Length: 5", b"Content-Length : 5"),
        (b"Content-Length: 5", b"Content-Length: 5\r\n folded"),
        (b": 5", b": 5\r\nExpect: 100-continue"),
        (b": 5", b": 5\r\neXPECT: 100-continue"),
        (b": 5", b": 5\r\nConnection: upgrade"),
        (b": 5", b": 5\r\nUpgrade: h2c"),
        (b": 5", b": 5\r\nIf-Match: 1\r\nIF-match: 1"),
        (b": 5", b": 5\r\nContent-Range: bytes 0-1/2"),
    ],
)
def test_unusual_requests_are_left_to_gunicorn(part: bytes, unusual: bytes) -> None:
    assert parse_head(SIMPLE_PUT, LIMIT) is not None
    assert parse_head(SIMPLE_PUT.replace(part, unusual, 1), LIMIT) is None


OPTION_NAMES = ("X-Consistency", *CONDITION_HEADER_NAMES)


def as_gunicorn_reads(
    payload: bytes,
) -> tuple[bytes, bytes, int, list[list[bytes]], bool, bool, bytes | None, str]:
    """Return the method, target, body length, options, close flag, token and message."""
    cfg = Config()
    for name, value in options(0).items():
        if name.startswith(("limit_", "forward", "secure_")):
            cfg.set(name, value)
    request = Request(cfg, IterUnreader([payload]), ("127.0.0.1", 1))
    return (
        request.method.encode(),
        request.uri.encode(),
        len(request.body.read()),
        [
            [
                value.encode("latin-1")
                for name, value in request.headers
                if name == expected_headers.upper()
            ]
            for expected_headers in OPTION_NAMES
        ],
        wants_json(
            b",".join(
                value.encode("latin-1") for name, value in request.headers if name == "ACCEPT"
            )
            or None
        ),
        request.should_close(),
        parse_authorization(
            b",".join(
                value.encode("latin-1")
                for name, value in request.headers
                if name == "AUTHORIZATION"
            )
            or None
        ),
        decode_message(
            b",".join(
                value.encode("latin-1") for name, value in request.headers if name == "X-MESSAGE"
            )
        ),
    )


def random_request(rng: random.Random) -> bytes:
    """Return a request of random parts. Half of them have a few random bytes."""
    lines = [rng.choice(LINES), *rng.choices(FIELDS, k=rng.randint(0, 5))]
    before = rng.choice([b"", b"", b"\r\n", b"\n"])
    payload = before + b"\r\n".join([*lines, b"", b"xyzGET /kv/next HTTP/1.1\r\n"])
    at, length = rng.randint(0, 80), rng.choice([0, 0, 0, 1, 2, 3])
    noise = bytes(rng.choice([*b"\0\t\n\r :", *rng.randbytes(6)]) for _ in range(length))
    return payload[:at] + noise + payload[at + length :]


def test_gunicorn_reads_every_accepted_request_alike() -> None:
    """A difference would allow request smuggling."""
    rng = random.Random(SEED)
    for _ in range(scaled(5000)):
        check_gunicorn_agrees(random_request(rng))


def check_gunicorn_agrees(payload: bytes) -> None:
    try:
        parsed = parse_head(payload, LIMIT)
    except IncompleteError:
        return
    if parsed is None:
        return
    method, target, option_values, body_bytes, head_bytes, close, token, message = parsed
    consistency, as_json, conditions = option_values
    if len(payload) < head_bytes + body_bytes:
        return
    values = (consistency, *(as_sent(conditions) if conditions else ConditionHeaders()))
    expected_headers = [[] if value is None else [value] for value in values]
    ours = (method, target, body_bytes, expected_headers, as_json, close, token, message)
    assert as_gunicorn_reads(payload) == ours, payload


@given(st.binary(max_size=60), st.integers(0, len(SIMPLE_PUT)), st.integers(0, 10))
def test_arbitrary_bytes_never_break_the_parser(noise: bytes, at: int, replaced_bytes: int) -> None:
    payload = SIMPLE_PUT[:at] + noise + SIMPLE_PUT[at + replaced_bytes :]
    try:
        parsed = parse_head(payload, LIMIT)
    except IncompleteError:
        return
    if parsed is not None:
        body_bytes, head_bytes = parsed[3:5]
        assert payload[:head_bytes].endswith(b"\r\n\r\n")
        assert body_bytes <= LIMIT
