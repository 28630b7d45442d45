"""What clients see from a real server that runs one request at a time, and soon refuses others."""

import json

import pytest

from anchor.api.server.admission import request_length
from tests.api.net.clients import get, put, request
from tests.support.api.serving import SLEEPS, serving
from tests.support.etcd.grpc.raw_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    RESET,
    RawClient,
    frame,
)

ONE_SLOT = {"TEST_ONE_SLOT": "1"}
system = pytest.mark.system


def post(target, body):
    return request("POST", target, f"Content-Length: {len(body)}") + body


@pytest.fixture(scope="module")
def full():
    with serving(ONE_SLOT) as server, server.client() as blocker:
        blocker.send(get("sleep-900"))
        assert server.wait_for_log(SLEEPS)
        yield server


@system
def test_a_refusal_is_retryable_and_keeps_the_connection(full):
    with full.client() as client:
        problem = client.exchange(put("k", b"v")).problem
        assert (problem["code"], problem["effect"]) == ("overloaded", "none")
        assert (problem["retryable"], problem["leader"]) == (True, None)
        assert client.exchange(request("HEAD", "/kv/k"), head=True).status == 503
        gateway = client.exchange(post("/v3/kv/range", b"{}"))
        assert (gateway.status, json.loads(gateway.body)["code"]) == (429, 8)
        assert client.exchange(request("GET", "/status")).status == 200


@system
def test_the_body_of_a_refused_request_is_never_taken_for_a_request(full):
    with full.client() as client:
        pipelined = get() + put("k", request("GET", "/nothing")) + request("GET", "/livez")
        assert client.exchange(pipelined[:-50]).status == 503
        client.send(pipelined[-50:])
        assert [client.read().status, client.read().status] == [503, 200]
        assert client.exchange(request("PUT", "/kv/k", "Transfer-Encoding: chunked")).status == 503
        assert client.at_end()


@system
def test_renewals_and_releases_reach_the_store(full):
    session = "/sessions/" + "1" * 32
    for sent in post(f"{session}/keepalive", b""), request("DELETE", session):
        assert full.exchange(sent).problem["code"] == "session_foreign"


@system
@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/etcdserverpb.KV/Range", "8"),
        ("/v3lockpb.Lock/Lock", "8"),
        ("/etcdserverpb.Lease/LeaseKeepAlive", "0"),
        ("/etcdserverpb.Lease/LeaseRevoke", "5"),
        ("/grpc.health.v1.Health/Check", "0"),
    ],
)
def test_only_ordinary_grpc_calls_are_refused(full, path, status):
    with RawClient(full) as client:
        client.send(frame(HEADERS, END_HEADERS, 1, client.block(path)))
        client.send(frame(DATA, END_STREAM, 1, bytes(5)))
        assert client.read_response(1)[0]["grpc-status"] == status


@system
def test_requests_that_have_ended_or_wait_for_an_event_leave_their_slot():
    with serving(ONE_SLOT) as server, server.client() as watcher, RawClient(server) as grpc:
        watcher.send(request("GET", "/watch?key=k"))
        assert watcher.receive().startswith(b"HTTP/1.1 200")
        for stream_id, key, status in (1, b"k", "0"), (3, b"", "3"), (5, b"k" * 200, "0"):
            grpc.send(grpc.range_call(stream_id, key))
            assert grpc.read_response(stream_id)[0]["grpc-status"] == status
        with server.client() as client:
            sent = put("k", b"v"), get("missing"), request("GET", "/kv"), post("/txn", b"?"), get()
            assert [client.exchange(each).status for each in sent] == [200, 404, 200, 400, 200]


@system
def test_a_call_that_is_cancelled_while_it_waits_never_runs():
    with serving(ONE_SLOT) as server, RawClient(server) as client:
        calls = client.range_call(1, b"sleep-0.1") + client.range_call(3, b"sleep-0")
        client.send(calls + frame(RESET, 0, 3, bytes(4)) + client.range_call(5))
        client.read_response(5)
        assert server.wait_for_log(SLEEPS)
    assert server.log.count(f"INFO {SLEEPS}") == 1


@pytest.mark.parametrize(
    "lines",
    [
        ["Content-Length: 1", "content-length: 2"],
        ["Content-Length: +1"],
        ["Content-Length : 1"],
        ["Content-Length: 1", "TRANSFER-ENCODING: chunked"],
        ["Content-Length: 1", "Expect: 100-continue"],
        ["A: b\nContent-Length: 1"],
        ["Connection: keep-alive, close"],
    ],
)
def test_an_unusual_head_has_no_certain_length(lines):
    assert request_length(request("PUT", "/kv/k", *lines)) is None
    plain = put("k", b"value", "Connection: keep-alive", "Content-Type: text/plain")
    assert request_length(plain[:-2]) == len(plain)
