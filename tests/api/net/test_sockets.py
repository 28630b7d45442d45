"""A real server with raw bytes: HTTP framing, malformed requests and deadlines."""

from __future__ import annotations

import contextlib
import socket
import threading
import time

import pytest

from anchor.settings import MAX_VALUE_BYTES
from tests.api.net.clients import get, put, request
from tests.support.api.admin import scrape
from tests.support.api.serving import Client, Server, serving
from tests.support.stopwatch import Stopwatch
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

MIB = 1 << 20


# --------------------------------------------------------------------------- framing


def test_a_value_is_written_and_read_on_one_connection(client: Client) -> None:
    assert client.exchange(put("k", b"v\r\n\0")).body == b"OK"
    response = client.exchange(get())
    assert (response.status, response.body) == (200, b"v\r\n\0")
    assert "connection" not in response.headers


def test_head_and_body_are_sent_in_one_segment(server: Server) -> None:
    """Two small sends would be delayed by Nagle's algorithm."""
    with server.client() as client:
        client.exchange(put("k", b"value"))
        client.send(get())
        assert client.sock.recv(1 << 16).endswith(b"\r\n\r\nvalue")


def test_pipelined_requests_get_responses_in_order(client: Client) -> None:
    """They may take different paths, and one may have a chunked body."""
    chunked = request("PUT", "/kv/b", "Transfer-Encoding: chunked") + b"3\r\ntwo\r\n0\r\n\r\n"
    client.send(
        put("a", b"one") + chunked + get("a") + get("b") + request("GET", "/status") + get("a")
    )
    bodies = [client.read().body for _ in range(6)]
    assert bodies[:4] == [b"OK", b"OK", b"one", b"two"]
    assert b"node_id" in bodies[4]
    assert bodies[5] == b"one"


def test_a_thousand_pipelined_requests_all_get_responses(client: Client) -> None:
    """Yielding between them loses none."""
    client.exchange(put("k", b"v"))
    client.send(get() * 1000)
    assert all(client.read().body == b"v" for _ in range(1000))


@pytest.mark.parametrize("cut", [1, 3, 10, 20, 40, 52, 60])
def test_a_request_may_be_split_anywhere(client: Client, cut: int) -> None:
    payload = put("pieces", b"0123456789")
    client.send(payload[:cut])
    time.sleep(0.02)
    client.send(payload[cut:] + get("pieces"))
    assert client.read().status == 200
    assert client.read().body == b"0123456789"


def test_a_large_value_is_accepted_with_a_length_and_chunked(client: Client) -> None:
    value = bytes(range(256)) * (MIB // 256)
    assert client.exchange(put("big", value)).status == 200
    assert client.exchange(get("big")).body == value
    chunked = request("PUT", "/kv/big", "Transfer-Encoding: chunked")
    assert client.exchange(chunked + b"%x\r\n%s\r\n0\r\n\r\n" % (MIB, value[::-1])).status == 200
    assert client.exchange(get("big")).body == value[::-1]


def test_head_has_the_content_length_of_get_but_no_body(client: Client) -> None:
    client.exchange(put("k", b"value"))
    response = client.exchange(request("HEAD", "/kv/k"), head=True)
    assert response.headers["content-length"] == "5"
    assert client.exchange(request("HEAD", "/status"), head=True).status == 200
    assert client.exchange(request("HEAD", "/kv/none"), head=True).status == 404
    assert client.exchange(get()).body == b"value"


def test_http_1_0_is_served_without_host_and_then_closed(client: Client) -> None:
    client.exchange(put("k", b"value"))
    response = client.exchange(b"GET /kv/k HTTP/1.0\r\n\r\n")
    assert (response.status, response.body) == (200, b"value")
    assert client.at_end()


def test_a_later_http_1_version_is_treated_as_1_1(client: Client) -> None:
    """RFC 9110 §6.2."""
    response = client.exchange(b"GET /kv/none HTTP/1.5\r\nHost: h\r\n\r\n")
    assert response.head.startswith(b"HTTP/1.1 404 ")
    assert client.exchange(b"GET /kv/none HTTP/1.9\r\n\r\n").status == 400


def test_input_after_connection_close_does_not_reset_the_response(server: Server) -> None:
    for line in ("A: b", "TE: x"):
        with server.client() as client:
            client.send(get("none", "Connection: close", line))
            time.sleep(0.1)
            with contextlib.suppress(OSError):
                client.send(b"x" * 100_000)
            assert client.read().status == 404


def test_connection_close_is_honoured_and_echoed(client: Client) -> None:
    response = client.exchange(get("k", "Connection: close"))
    assert response.headers["connection"] == "close"
    assert client.at_end()


def test_the_body_of_a_get_is_discarded(client: Client) -> None:
    """It must not be parsed as the next request."""
    client.exchange(put("k", b"value"))
    with_body = get("k", "Content-Length: 60") + get("smuggled").ljust(60, b"x")
    assert client.exchange(with_body).body == b"value"
    assert client.exchange(get()).body == b"value"


def test_a_large_body_on_a_get_closes_the_connection(client: Client) -> None:
    response = client.exchange(get("k", "Content-Length: 10000000"))
    assert response.headers["connection"] == "close"
    assert client.at_end()


def test_absolute_targets_are_understood(client: Client) -> None:
    """RFC 9112 §3.2.2: a server must accept the absolute form."""
    client.exchange(put("k", b"value"))
    assert client.exchange(request("GET", "http://h/kv/k")).body == b"value"


# --------------------------------------------------------------------------- invalid requests


@pytest.mark.parametrize(
    ("payload", "status"),
    [
        (b"GET /kv/k HTTP/1.1\r\n\r\n", 400),
        (b"GET /status HTTP/1.1\r\n\r\n", 400),
        (b"GET /kv/k HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n", 400),
        (b"GET /kv/k HTTP/1.1\r\nHost: a b\r\n\r\n", 400),
        (b"GET /kv/k HTTP/1.1\r\nHost: a/kv\r\n\r\n", 400),
        (b"\0\0\0\0\r\n\r\n", 400),
        (b"GET /kv/k\r\n\r\n", 400),
        (b"GET /kv/\xc3\xa9 HTTP/1.1\r\nHost: h\r\n\r\n", 400),
        (b"GET /kv/k HTTP/3.0\r\nHost: h\r\n\r\n", 400),
        (b"get /kv/k HTTP/1.1\r\nHost: h\r\n\r\n", 400),
        (b"GET /kv/k HTTP/1.1\nHost: h\n\n", 400),
        (request("GET", "/kv/k", "A: b\0c"), 400),
        (request("GET", "/kv/k", "A : b"), 400),
        (request("GET", "/kv/k", "A: b", " folded"), 400),
        (request("PUT", "/kv/k", "Expect: a miracle"), 417),
        (request("PUT", "/kv/k", "Content-Length: 5", "Content-Length: 6"), 400),
        (request("PUT", "/kv/k", "Content-Length: 5", "Content-Length: 5"), 400),
        (request("PUT", "/kv/k", "Content-Length: 5, 5"), 400),
        (request("PUT", "/kv/k", "Content-Length: +5"), 400),
        (request("PUT", "/kv/k", "Content-Length: -5"), 400),
        (request("PUT", "/kv/k", "Content-Length: 0x5"), 400),
        (request("PUT", "/kv/k", "Content-Length:"), 400),
        (request("PUT", "/kv/k", "Content-Length: 5", "Transfer-Encoding: chunked"), 400),
        (request("PUT", "/kv/k", "Transfer-Encoding: chunked", "Content-Length: 5"), 400),
        (request("PUT", "/kv/k", "Transfer-Encoding: chunked, chunked"), 400),
        (request("PUT", "/kv/k", "Transfer-Encoding: chunked, identity"), 400),
        (request("PUT", "/kv/k", "Transfer-Encoding: \x0bchunked"), 400),
        (request("PUT", "/kv/k", "Transfer-Encoding: chunked") + b"zz\r\n", 400),
        (request("PUT", "/kv/k", "Transfer-Encoding: chunked") + b"3\r\nabcde\r\n0\r\n\r\n", 400),
        (request("PUT", "/kv/k", "Transfer-Encoding: chunked") + b"-3\r\nabc\r\n0\r\n\r\n", 400),
        (request("PUT", "/kv/k", "Transfer-Encoding: chunked") + b"1;\n\r\na\r\n0\r\n\r\n", 400),
        pytest.param(
            request("PUT", "/kv/k", "Transfer-Encoding: chunked") + b"1;" + b"a" * 300_000,
            400,
            id="an endless chunk extension",
        ),
        pytest.param(
            request("PUT", "/kv/k", "Transfer-Encoding: chunked") + b"0\r\nA: " + b"b" * 2_000_000,
            400,
            id="an endless trailer",
        ),
        (request("PUT", "/kv/k", "Transfer-Encoding: identity"), 400),
        (request("GET", "/status", "Host: another"), 400),
        (request("GET", "/status", "A: b\x01c"), 400),
        (request("GET", "/status\x01"), 400),
        (request("GET", "/kv/k", "A: " + "b" * 18_000), 431),
        (request("GET", "/kv/k", *["A: b"] * 200), 431),
        (request("GET", "/kv/k", *["A: " + "b" * 8000] * 20), 431),
        (request("GET", "/" + "k" * 100_000), 414),
        (request("TRACE", "/kv/k"), 405),
        (request("BREW", "/kv/k"), 405),
        (request("OPTIONS", "*"), 405),
        (request("CONNECT", "h:80"), 405),
        (request("POST", "/status"), 405),
        (request("GET", "/join"), 405),
        (request("POST", "/"), 405),
        (request("GET", "/k"), 404),
        (request("GET", "/%6bv/k"), 404),
        (request("GET", "//kv/k"), 404),
        (request("PUT", "/kv/k", "Content-Length: 100000000000"), 413),
        (request("PUT", "/kv/k", "Content-Length: " + "9" * 40), 413),
    ],
)
def test_a_malformed_request_gets_a_problem_and_does_not_affect_the_next(
    server: Server, payload: bytes, status: int
) -> None:
    response = server.exchange(payload)
    assert response.status == status, response
    assert response.headers["content-type"] == "application/problem+json"
    assert response.problem["status"] == status
    assert server.exchange(get("nothing-was-smuggled")).status == 404


@pytest.mark.parametrize("form", [b"/kv/%s", b"http://h/kv/%s"])
@pytest.mark.parametrize("length", [4097, 20_000, 60_000, 300_000])
def test_an_oversized_key_gets_key_too_large_even_beyond_the_head_limit(
    server: Server, length: int, form: bytes
) -> None:
    response = server.exchange(b"GET %s HTTP/1.1\r\nHost: h\r\n\r\n" % (form % (b"k" * length)))
    assert (response.status, response.problem["code"]) == (400, "key_too_large")


def test_forwarding_headers_are_ignored(server: Server) -> None:
    """By default, Gunicorn lets a local proxy change the root of all paths."""
    for line in ("SCRIPT_NAME: /kv", "SCRIPT-NAME: /kv", "PATH_INFO: /x", "X-Forwarded-Proto: x"):
        assert server.exchange(request("GET", "/status", line)).status == 200


@pytest.mark.parametrize("line", ["A: b", "TE: trailers"])
@pytest.mark.parametrize("size", [256, 4096, 4097, 8190, 20_000, 30_000])
def test_an_oversized_idempotency_key_gets_its_own_error(
    server: Server, line: str, size: int
) -> None:
    """This holds on both paths and beyond Gunicorn's header limit. A read only gets 431."""
    key = f"Idempotency-Key: {'k' * size}"
    for method in ("PUT", "POST", "DELETE"):
        response = server.exchange(request(method, "/kv/never", line, key))
        assert (response.status, response.problem["code"]) == (400, "bad_idempotency_key")
    response = server.exchange(request("GET", "/kv/never", line, key))
    assert response.status == (404 if size <= 16 << 10 else 431)


# --------------------------------------------------------------------------- bodies


def test_a_declared_length_over_the_limit_is_rejected_unread(client: Client) -> None:
    response = client.exchange(request("PUT", "/kv/k", f"Content-Length: {MAX_VALUE_BYTES + 1}"))
    assert (response.status, response.problem["code"]) == (413, "value_too_large")
    assert response.headers["connection"] == "close"
    assert client.at_end()


def test_a_chunked_body_is_rejected_as_soon_as_it_exceeds_the_limit(client: Client) -> None:
    client.send(request("PUT", "/kv/k", "Transfer-Encoding: chunked"))
    chunk = b"10000\r\n" + b"x" * 0x10000 + b"\r\n"
    for _ in range(MAX_VALUE_BYTES // 0x10000 + 1):
        client.send(chunk)
    assert client.read().status == 413


def test_the_response_is_readable_while_the_client_is_still_sending(client: Client) -> None:
    """Closing with unread input would reset the connection and lose the response."""
    client.send(request("PUT", "/kv/k", f"Content-Length: {8 * MIB}"))
    client.send(b"x" * (4 * MIB))
    assert client.read().status == 413


def test_continue_is_sent_only_if_the_body_will_be_read(client: Client) -> None:
    expecting = request("PUT", "/kv/k", "Content-Length: 5", "Expect: 100-continue")
    assert client.exchange(expecting).status == 100
    assert client.exchange(b"value").status == 200
    too_large = request(
        "PUT", "/kv/k", f"Content-Length: {MAX_VALUE_BYTES + 1}", "Expect: 100-continue"
    )
    assert client.exchange(too_large).status == 413
    assert client.at_end()


def test_invalid_headers_are_rejected_before_continue(client: Client) -> None:
    conditions = ("X-Session: x", "X-Sequence: 1", "Expect: 100-continue")
    response = client.exchange(request("PUT", "/kv/k", "Content-Length: 5", *conditions))
    assert (response.status, response.problem["code"]) == (400, "bad_session")
    assert client.at_end()


def test_a_session_is_opened_used_and_closed_on_one_connection(client: Client) -> None:
    opening = request("POST", "/sessions", "Content-Length: 20") + b'{"ttl_seconds": 9.5}'
    response = client.exchange(opening)
    assert (response.status, response.problem["ttl_seconds"]) == (201, 9.5)
    session = response.problem["session"]
    first = put("in-session", b"1", f"X-Session: {session}", "X-Sequence: 1")
    etag = client.exchange(first).headers["etag"]
    assert client.exchange(first).headers["x-replayed"] == "true"
    second = request(
        "PUT", "/kv/in-session", f"X-Session: {session}", "X-Sequence: 2", "X-Acked: 1",
        f"If-Match: {etag}", "Transfer-Encoding: chunked",
    )  # fmt: skip
    assert client.exchange(second + b"1\r\n2\r\n0\r\n\r\n").status == 200
    assert client.exchange(first).problem["code"] == "sequence_forgotten"
    assert client.exchange(get("in-session")).body == b"2"
    keeping = request("POST", f"/sessions/{session}/keepalive")
    assert client.exchange(keeping).problem == {"session": session, "ttl_seconds": 9.5}
    closing = request("DELETE", f"/sessions/{session}")
    assert [client.exchange(closing).body for _ in range(2)] == [b"OK", b"OK"]
    assert client.exchange(keeping).problem["code"] == "session_expired"
    assert client.exchange(first).status == 410


def test_rejecting_a_request_with_expect_closes_the_connection(client: Client) -> None:
    """The client may or may not send the body."""
    expecting = request("PUT", "/kv/%zz", "Content-Length: 20", "Expect: 100-continue")
    response = client.exchange(expecting)
    assert (response.status, response.headers["connection"]) == (400, "close")
    assert client.at_end()


@pytest.mark.parametrize(
    "head",
    [
        request("PUT", "/kv/slow", "Content-Length: 900"),
        request("PUT", "/kv/slow", "Content-Length: 900", "Expect: 100-continue"),
        request("POST", "/join", "Content-Length: 900"),
    ],
)
def test_a_trickled_body_gets_408_and_is_not_stored(
    impatient_server: Server, hurried_client: Client, head: bytes
) -> None:
    hurried_client.send(head)
    statuses: list[int] = []

    def read() -> None:
        while 408 not in statuses:
            statuses.append(hurried_client.read().status)

    reader = threading.Thread(target=read)
    reader.start()
    for _ in range(60):
        if 408 in statuses:
            break
        with contextlib.suppress(ConnectionError):  # closed before the reader recorded the 408
            hurried_client.send(b"x")
        time.sleep(0.05)
    reader.join()
    assert statuses[-1] == 408
    assert impatient_server.exchange(get("slow")).status == 404


def test_a_slow_chunked_body_gets_408(hurried_client: Client) -> None:
    hurried_client.send(request("PUT", "/kv/slow", "Transfer-Encoding: chunked") + b"5\r\nab")
    response = hurried_client.read()
    assert (response.status, response.problem["code"]) == (408, "request_timeout")


@pytest.mark.parametrize(
    "payload", [b"G", b"GET /kv/k HTTP/1.1\r\nHost", b"GET /st HTTP/1.1\r\nA:"]
)
def test_a_slow_head_gets_408(hurried_client: Client, payload: bytes) -> None:
    """The timeout starts at its first byte."""
    assert hurried_client.exchange(payload).status == 408
    assert hurried_client.at_end()


def test_a_slow_pipelined_request_gets_408(hurried_client: Client) -> None:
    hurried_client.send(get("none") + b"GET /kv/")
    assert hurried_client.read().status == 404
    assert hurried_client.read().status == 408


def test_an_idle_connection_is_closed_without_a_response(hurried_client: Client) -> None:
    """A client that sees the close may safely resend its request."""
    hurried_client.exchange(get())
    assert hurried_client.at_end()


@pytest.mark.parametrize("line", ["A: b", "TE: trailers"])
def test_store_latency_does_not_count_against_the_body_deadline(
    hurried_client: Client, line: str
) -> None:
    assert hurried_client.exchange(put("sleep-1.5", b"value", line)).status == 200
    assert hurried_client.exchange(get("none")).status == 404


@pytest.mark.parametrize("line", ["A: b", "TE: trailers"])
def test_a_short_body_gets_400_on_both_paths(server: Server, line: str) -> None:
    """Other errors in the request take precedence."""
    for key, detail in (("torn", "ended after 3 of 9 bytes"), ("%zz", "two hexadecimal digits")):
        with server.client() as client:
            client.send(request("PUT", f"/kv/{key}", "Content-Length: 9", line) + b"abc")
            client.sock.shutdown(socket.SHUT_WR)
            response = client.read()
            assert response.status == 400
            assert detail in str(response.problem["detail"])
            assert client.at_end()


def test_a_truncated_body_is_not_stored(server: Server) -> None:
    for head in ("Content-Length: 20", "Transfer-Encoding: chunked"):
        with server.client() as client:
            client.send(request("PUT", "/kv/torn", head) + b"a\r\n0123")
            client.sock.shutdown(socket.SHUT_WR)
            client.sock.recv(1 << 16)
    assert server.exchange(get("torn")).status == 404


def test_slow_and_idle_clients_do_not_delay_others(server: Server) -> None:
    crowd = [server.client() for _ in range(50)]
    for number, client in enumerate(crowd):
        client.send([b"", b"GET /k", request("PUT", "/kv/k", "Content-Length: 9")][number % 3])
    with Stopwatch() as watch:
        for _ in range(20):
            assert server.exchange(put("busy", b"v")).status == 200
    assert watch.seconds < 2
    for client in crowd:
        client.sock.close()


def test_a_client_that_does_not_read_is_disconnected() -> None:
    with (
        serving(send_timeout=0.3, min_bytes_per_second=100 * MIB) as server,
        server.client() as client,
    ):
        client.exchange(put("big", b"x" * MIB))
        client.send(get("big") * 50)
        with server.client() as other:
            eventually("it is disconnected", lambda: scrape(other)["anchor_http_connections",] == 1)
        received = 0
        with contextlib.suppress(EOFError, ConnectionError):
            while True:
                received += len(client.read().body)
        assert received < 50 * MIB


def test_connections_over_the_limit_are_rejected_and_existing_ones_continue() -> None:
    with serving(max_connections=3) as server:
        crowd = [server.client() for _ in range(3)]
        assert all(client.exchange(get("none")).status == 404 for client in crowd)
        with server.client() as one_more:
            response = one_more.read()
            assert (response.status, response.problem["code"]) == (503, "overloaded")
            assert one_more.at_end()
        assert crowd[0].exchange(get("none")).status == 404
        crowd[1].sock.close()
        eventually("a connection is served", lambda: server.exchange(get("none")).status == 404)
        for client in crowd:
            client.sock.close()


@pytest.mark.parametrize("head", ["Content-Length: 600000", "Transfer-Encoding: chunked"])
def test_large_bodies_wait_for_the_memory_budget_and_small_ones_do_not(head: str) -> None:
    with serving(max_bodies_bytes=MIB, request_timeout=2) as server, server.client() as first:
        first.send(request("PUT", "/kv/a", "Content-Length: 900000") + b"x" * 500_000)
        assert server.exchange(get("none")).status == 404  # ensures that the first request was read
        with server.client() as second:
            chunk = b"927c0\r\n" if "chunked" in head else b""
            response = second.exchange(request("PUT", "/kv/b", head) + chunk + b"x" * 500_000)
            assert (response.status, response.problem["code"]) == (503, "overloaded")
            assert response.headers["connection"] == "close"
        assert server.exchange(put("c", b"small")).status == 200
        with server.client() as third:
            third.send(put("b", b"x" * 900_000))
            assert first.exchange(b"x" * 400_000).status == 200
            assert third.read().status == 200


def test_a_truncated_import_applies_its_complete_lines_and_reports_them(client: Client) -> None:
    head = request("POST", "/kv", "Content-Type: application/x-ndjson", "Content-Length: 1000")
    client.send(head + b'{"key":"broken/1","value":""}\n{"key":"broken/2","val')
    client.sock.shutdown(socket.SHUT_WR)
    response = client.read()
    assert (response.status, response.problem["lines_done"]) == (400, 1)
    detail = "the body ended after 52 of 1000 bytes; part of the request was applied"
    assert (response.problem["detail"], response.problem["effect"]) == (detail, "partial")


def test_an_internal_error_gets_500_without_details(server: Server) -> None:
    for extra in ((), ("Expect: 100-continue",)):
        response = server.exchange(get("bug", *extra))
        assert (response.status, response.problem["code"]) == (500, "internal")
        assert b"secret" not in response.body
        assert b"ZeroDivision" not in response.body
