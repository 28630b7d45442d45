"""The HTTP API over HTTP/2, with the ``h2`` library as the client."""

import json
import random
import signal
import ssl
from contextlib import closing

import pytest
from h2.settings import SettingCodes

from tests.support.api.admin import open_backups
from tests.support.api.serving import SLEEPS, serving
from tests.support.etcd.grpc.fake_server import FakeGrpcServer
from tests.support.etcd.grpc.http2_client import Http2Client
from tests.support.etcd.grpc.raw_client import RANGE, message
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def server():
    with serving(kind=FakeGrpcServer) as running:
        yield running


@pytest.fixture
def client(server):
    with closing(Http2Client(server)) as connected:
        yield connected


@pytest.mark.parametrize("size", [1, 1 << 20])
@pytest.mark.parametrize("declares_length", [True, False])
def test_value_is_written_and_read(client, size, declares_length):
    value = random.randbytes(size)
    headers = {"content-length": str(size)} if declares_length else {}
    assert client.request("PUT", "/kv/value", value, headers).status in {200, 201}
    response = client.request("GET", "/kv/value")
    assert (response.status, response.body) == (200, value)
    head = client.request("HEAD", "/kv/value")
    assert (head.headers["content-length"], head.body) == (str(size), b"")
    cached = client.request("GET", "/kv/value", headers={"if-none-match": head.headers["etag"]})
    assert (cached.status, cached.ended) == (304, True)
    assert client.request("DELETE", "/kv/value").status == 200


def test_grpc_and_http_share_a_connection_without_waiting_for_each_other(client):
    slow = client.begin("GET", "/kv/sleep-30")
    grpc = client.request("POST", RANGE, message(b"k"), {"content-type": "application/grpc"})
    assert grpc.headers["grpc-status"] == "0"
    assert b"curl http://localhost:1/kv/greeting" in client.request("GET", "/").body
    assert not client.responses[slow].headers


def test_body_is_requested_with_100_continue(client):
    headers = {"expect": "100-continue", "content-length": "1"}
    stream_id = client.begin("PUT", "/kv/expected", headers, end=False)
    while not client.responses[stream_id].interim:
        client.receive()
    client.upload(stream_id, b"x")
    assert client.finish(stream_id).status in {200, 201}


@pytest.mark.parametrize("headers", [{}, {"content-length": str(3 << 20)}])
def test_oversized_value_gets_its_error(client, headers):
    response = client.request("PUT", "/kv/huge", bytes(3 << 20), headers)
    assert (response.status, response.ended) == (413, True)
    assert json.loads(response.body)


def test_oversized_head_gets_its_error(client):
    client.request("GET", "/livez", headers={"x": "x" * 3000})
    stream_id = client.http.get_next_available_stream_id()
    pseudo = [(":method", "GET"), (":path", "/"), (":scheme", "http"), (":authority", "h")]
    client.http.send_headers(stream_id, pseudo + [("x", "x" * 3000)] * 15, end_stream=True)
    assert client.finish(stream_id).status == 431


def test_listing_takes_a_prefix_and_a_cursor_of_the_largest_size(client):
    key = "%FF" * 4096
    assert client.request("GET", f"/kv?prefix={key}&after={key}").status == 200


def test_cookies_that_a_browser_has_split_count_as_one_field(client):
    stream_id = client.http.get_next_available_stream_id()
    pseudo = [(":method", "GET"), (":path", "/livez"), (":scheme", "http"), (":authority", "h")]
    cookies = [("cookie", f"c{number}=1") for number in range(180)]  # the most that Chromium keeps
    client.http.send_headers(stream_id, pseudo + cookies, end_stream=True)
    assert client.finish(stream_id).status == 200


def test_watches_leave_room_for_other_requests():
    with serving(max_connections=8) as server, closing(Http2Client(server)) as client:
        statuses = []
        for _ in range(3):
            response = client.responses[client.begin("GET", "/watch?key=k")]
            while not response.headers or (
                response.headers[":status"] != "200" and not response.ended
            ):
                client.receive()
            statuses.append(response.headers[":status"])
        assert statuses == ["200", "200", "503"]
        assert "watches" in response.body.decode()
        assert client.request("GET", "/livez").status == 200


def test_watcher_that_pauses_outlasts_the_timeout_of_other_responses():
    limits = {"send_timeout": 0.1, "min_bytes_per_second": 1 << 40}
    with serving(**limits) as server, closing(Http2Client(server)) as client:
        client.http.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: 1 << 30})  # as curl does
        client.http.increment_flow_control_window(1 << 30)
        response = client.responses[client.begin("GET", "/watch?key=k")]
        while not response.headers:
            client.receive()
        with closing(Http2Client(server)) as writer:
            for _ in range(8):  # more than the socket buffers hold
                writer.request("PUT", "/kv/k", b"x" * (1 << 20))
            writer.request("PUT", "/kv/sleep-1.5", b"x")
        while response.body.count(b"\n") < 8:
            client.receive()


def test_cancelled_upload_writes_nothing(client):
    stream_id = client.begin("PUT", "/kv/partial", {"expect": "100-continue"}, end=False)
    client.http.send_data(stream_id, b"the first half")
    while not client.responses[stream_id].interim:
        client.receive()
    client.http.reset_stream(stream_id)
    assert client.request("GET", "/kv/partial").status == 404


def test_truncated_export_is_reset(client):
    ndjson = {"accept": "application/x-ndjson"}
    client.request("PUT", "/kv/a", b"1")
    assert b'{"key":"a","value":"1"}\n' in client.request("GET", "/kv", headers=ndjson).body
    client.request("PUT", "/kv/break", b"2")
    broken = client.request("GET", "/kv", headers=ndjson)
    client.request("DELETE", "/kv/break")
    assert (broken.ended, broken.reset) == (False, 2)


def test_cancelled_download_is_closed(server, client):
    client.request("PUT", "/kv/endless-backups", b"x")
    stream_id = client.begin("GET", "/snapshot")
    while len(client.responses[stream_id].body) < 200_000:
        client.receive()
    with server.client() as other:
        assert open_backups(other) == 1
        client.http.reset_stream(stream_id)
        client.flush()
        eventually("the backup is closed", lambda: open_backups(other) == 0)


def test_requests_are_limited_and_finish_during_a_shutdown():
    with serving(max_connections=8) as server, closing(Http2Client(server)) as client:
        waiting = [client.begin("PUT", "/kv/sleep-0.1", end=False) for _ in range(3)]
        assert client.request("GET", "/livez").status == 503
        for stream_id in waiting[1:]:
            client.http.reset_stream(stream_id)
        client.upload(waiting[0], b"x")
        client.flush()
        assert server.wait_for_log(SLEEPS)
        server.process.send_signal(signal.SIGTERM)
        client.http.state_machine.process_input = lambda _: []  # h2 stops reading after GOAWAY
        assert client.finish(waiting[0]).status in {200, 201}


def test_tls_client_that_offers_both_protocols_keeps_its_identity(tmp_path):
    pki = create_pki(tmp_path / "s", "node1", users=("bob",))
    context = ssl.create_default_context(cafile=pki / "ca.crt")
    environ = {"TEST_SECURE": str(pki / "node1"), "TEST_USERS": "bob"}
    with serving(environ, FakeGrpcServer) as server:
        with closing(Http2Client(server, context)) as anonymous:
            assert anonymous.request("GET", "/kv/bob").status == 401
            token = {"authorization": "Bearer bob"}
            assert anonymous.request("GET", "/kv/bob", headers=token).status == 404
            assert anonymous.request("GET", "/kv/bob").status == 401
        context.load_cert_chain(pki / "user-bob/client.crt", pki / "user-bob/client.key")
        with closing(Http2Client(server, context)) as bob:
            assert bob.sock.selected_alpn_protocol() == "h2"
            grpc = bob.request("POST", RANGE, message(b"bob"), {"content-type": "application/grpc"})
            assert grpc.headers["grpc-status"] == "0"
            assert bob.request("PUT", "/kv/bob", b"x").status in {200, 201}
            assert bob.request("PUT", "/kv/other", b"x").status == 403
            assert b"curl https://localhost:1/" in bob.request("GET", "/").body
