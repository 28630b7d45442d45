"""A client that leaks connections or watch streams locks out neither probes nor other clients."""

import socket
import ssl
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPSConnection

import pytest

from anchor.api.limits import Limits
from anchor.api.server import application
from tests.support.api.serving import serving
from tests.support.etcd.grpc.http2_client import Http2Client
from tests.support.etcd.grpc.raw_client import RANGE, message
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system

LIMIT = 128  # with a reserve of 16, of which a client may hold 2
LIMITS = {"max_connections": LIMIT, "crowded_idle_timeout": 600}
OTHER = "127.0.0.2"
GRPC = {"content-type": "application/grpc"}


@pytest.fixture
def stack():
    with ExitStack() as opened:
        yield opened


def get(stack, server, path, *, source="127.0.0.1", user=None, tls=None):
    """Return the status of a request on a new connection, which stays open."""
    options = {"timeout": 60, "source_address": (source, 0)}
    if tls is None:
        connection = HTTPConnection(server.host, server.port, **options)
    else:
        connection = HTTPSConnection(server.host, server.port, context=tls, **options)
    stack.callback(connection.close)
    connection.request("GET", path, headers={"Authorization": f"Bearer {user}"} if user else {})
    return stack.enter_context(connection.getresponse()).status


def leak(stack, server, path, **options):
    """Open connections until one is rejected, and return how many were served."""
    return next(n for n in range(2 * LIMIT) if get(stack, server, path, **options) == 503)


@pytest.mark.parametrize("sent", [b"", b"GET /kv/k HT"])
def test_probes_and_other_addresses_get_in_with_few_open_files(stack, sent):
    with serving({"TEST_OPEN_FILES": "256"}, head_timeout=600, **LIMITS) as server:
        for _ in range(12):
            for _ in range(25):
                stack.enter_context(server.client()).send(sent)
            assert get(stack, server, "/livez") == 200
        assert get(stack, server, "/kv/k") == 503
        statuses = [get(stack, server, "/kv/k", source=OTHER) for _ in range(3)]
        assert statuses == [404, 404, 404]  # the third displaces one of the leaked connections
        assert not [line for line in server.log if "cannot accept" in line]
        stack.close()


def test_a_pool_beyond_its_share_displaces_idle_connections_of_a_far_larger_client(stack):
    with serving({"TEST_OPEN_FILES": "256"}, **LIMITS) as server:
        leak(stack, server, "/kv/k")
        assert LIMIT // 8 < leak(stack, server, "/kv/k", source=OTHER) < LIMIT // 2
        assert get(stack, server, "/kv/k") == 503
        assert not [line for line in server.log if "cannot accept" in line]


def test_a_probe_beyond_the_limit_cannot_keep_its_connection(stack):
    with serving(**LIMITS) as server:
        leak(stack, server, "/kv/k")
        with server.client() as client:
            probe = b"GET /readyz HTTP/1.1\r\nHost: h\r\nConnection: keep-alive\r\n\r\n"
            response = client.exchange(probe + b"GET /kv/k HTTP/1.1\r\nHost: h\r\n\r\n")
            assert (response.status, response.headers["connection"]) == (200, "close")
            assert client.at_end()


def test_users_that_share_an_address_count_separately_over_tls(stack, tmp_path):
    pki = create_pki(tmp_path / "s", "node1")
    tls = ssl.create_default_context(cafile=pki / "ca.crt")
    environ = {"TEST_SECURE": str(pki / "node1"), "TEST_USERS": "bob,eve"}
    with serving(environ, **LIMITS) as server:
        assert leak(stack, server, "/kv/eve", user="eve", tls=tls) >= LIMIT - 1
        for _ in range(4):  # These use up the share of the address.
            stack.enter_context(socket.create_connection((server.host, server.port)))
        assert get(stack, server, "/livez", tls=tls) == 200
        assert get(stack, server, "/kv/bob", user="bob", tls=tls) == 404
        assert get(stack, server, "/kv/eve", user="eve", tls=tls, source=OTHER) == 503
        request = message(b"bob")
        for user, status in (("eve", "8"), ("bob", "0")):
            with closing(Http2Client(server, tls)) as client:
                response = client.request("POST", RANGE, request, GRPC | {"token": user})
                assert response.headers["grpc-status"] == status


def test_probes_get_in_over_http2(stack):
    with serving(**LIMITS) as server:
        leak(stack, server, "/kv/k")
        with closing(Http2Client(server)) as client:
            check = client.request("POST", "/grpc.health.v1.Health/Check", bytes(5), GRPC)
            assert check.headers["grpc-status"] == "0"
        with closing(Http2Client(server)) as client:
            assert client.request("GET", "/livez").status == 200
        with closing(Http2Client(server)) as client:
            rejected = client.request("POST", RANGE, message(b"k"), GRPC)
            assert "too many connections" in rejected.headers["grpc-message"]


def test_only_the_large_client_loses_its_idle_connections_early(stack):
    with serving(max_connections=LIMIT, crowded_idle_timeout=0.2) as server:
        small = stack.enter_context(
            closing(HTTPConnection(server.host, server.port, 60, (OTHER, 0)))
        )
        small.connect()
        first, *_ = [stack.enter_context(server.client(60)) for _ in range(LIMIT - 8)]
        assert first.at_end()
        small.request("GET", "/kv/k")
        assert small.getresponse().status == 404


def test_leaked_watch_streams_leave_a_reserve(stack):
    with serving(**LIMITS) as server:
        assert leak(stack, server, "/watch?key=k") == Limits(**LIMITS).max_watches
        assert get(stack, server, "/watch?key=k", source=OTHER) == 200
        with closing(Http2Client(server)) as client:
            rejected = client.request("POST", "/etcdserverpb.Watch/Watch", bytes(5), GRPC)
            assert "too many watch streams" in rejected.headers["grpc-message"]
        stack.close()


@pytest.mark.parametrize(
    ("files", "connections", "kept"),
    [(1024, 512, 384), (4096, 3072, 768), (21_024, 20_000, 768), (1 << 20, 20_000, 1024)],
)
def test_the_reserve_lowers_no_limit_and_leaves_files_for_the_node(
    monkeypatch, files, connections, kept
):
    monkeypatch.setattr(application.resource, "getrlimit", lambda _: (files, files))
    limits = application.raise_file_limit(Limits())
    assert limits.max_connections == connections
    assert limits.max_reserve_connections >= 64
    assert (
        files - connections - limits.max_reserve_connections - limits.max_overflow_connections
        >= kept
    )
