"""Large reads on a real node: every API, with and without TLS."""

from __future__ import annotations

import json
import random
import socket
from base64 import b64decode, b64encode
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing

import grpc
import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.support.cluster.processes import NodeProcess, running_cluster
from tests.support.cluster.secure import running_secure_cluster
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system

MIB = 1 << 20
TIMEOUT_SECONDS = 120.0
VALUES = [b64encode(random.Random(number).randbytes(MIB)) for number in range(16)]
RANGE = json.dumps({"key": b64encode(b"k").decode(), "range_end": b64encode(b"l").decode()})
GETS = json.dumps({"then": [{"get": f"k{number:02}"} for number in range(len(VALUES))]})


@pytest.fixture(scope="module", params=["plain", "tls"])
def node(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[NodeProcess]:
    """Return a node that stores ``VALUES``."""
    directory = tmp_path_factory.mktemp("large-reads")
    with (
        running_cluster(directory, 1)
        if request.param == "plain"
        else running_secure_cluster(create_pki(directory / "secure", "node1"), 1)
    ) as cluster:
        (node,) = cluster.nodes
        for number, value in enumerate(VALUES):
            assert node.request("PUT", f"/kv/k{number:02}", value)[0] == 200
        yield node
        assert "Traceback" not in cluster.logs()


def _request(node: NodeProcess, method: str, path: str, body: str = "") -> bytes:
    status, _, response = node.request(method, path, body.encode(), timeout=TIMEOUT_SECONDS)
    assert status == 200, response
    return response


def _stall(node: NodeProcess, stack: ExitStack, method: str, path: str, body: str = "") -> None:
    """Send a request eight times on one connection, and read none of the responses."""
    connection = stack.enter_context(closing(node.connection(TIMEOUT_SECONDS)))
    connection.connect()
    connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    token = f"Authorization: Bearer {node.token}\r\n" if node.token else ""
    head = f"{method} {path} HTTP/1.1\r\nHost: a\r\n{token}Content-Length: {len(body)}\r\n\r\n"
    connection.sock.sendall(8 * (head + body).encode())


def _range_by_grpc(node: NodeProcess) -> list[bytes]:
    address, options = f"{node.host}:{node.http_port}", [("grpc.max_receive_message_length", -1)]
    channel = grpc.insecure_channel(address, options)
    if node.tls_context is not None:
        ca_certificate = (node.directory.parent / "secure" / "ca.crt").read_bytes()
        channel = grpc.secure_channel(
            address, grpc.ssl_channel_credentials(ca_certificate), options
        )
    with channel:
        call = channel.unary_unary(
            "/etcdserverpb.KV/Range", pb.RangeRequest.SerializeToString, pb.RangeResponse.FromString
        )
        response = call(
            pb.RangeRequest(key=b"k", range_end=b"l"),
            timeout=TIMEOUT_SECONDS,
            metadata=(("token", node.token),) if node.token else (),
        )
    return [each.value for each in response.kvs]


def test_clients_that_stop_reading_use_little_memory_and_starve_no_other(node: NodeProcess) -> None:
    """Their responses add up to more than 700 MB."""
    before = node.memory_bytes()
    with ExitStack() as stack:
        for _ in range(15):
            _stall(node, stack, "POST", "/v3/kv/range", RANGE)
            _stall(node, stack, "POST", "/txn", GETS)
        kvs = json.loads(_request(node, "POST", "/v3/kv/range", RANGE))["kvs"]
        assert [b64decode(each["value"]) for each in kvs] == VALUES
        results = json.loads(_request(node, "POST", "/txn", GETS))["results"]
        assert [each["value"].encode() for each in results] == VALUES
        assert _range_by_grpc(node) == VALUES
        assert node.memory_bytes() - before < 150 * MIB


def test_gets_of_large_values_wait_for_memory_instead_of_failing(node: NodeProcess) -> None:
    """Stalled clients hold more than the budget for responses, so some are disconnected."""
    with ExitStack() as stack:
        for _ in range(60):
            _stall(node, stack, "GET", "/kv/k00")
        paths = [f"/kv/k{number:02}" for number in range(len(VALUES))]
        with ThreadPoolExecutor(len(VALUES)) as pool:
            for _ in range(2):
                assert list(pool.map(lambda path: _request(node, "GET", path), paths)) == VALUES


def test_many_listings_of_large_values_take_the_memory_of_a_few(node: NodeProcess) -> None:
    """Each listing pins the values that it iterates over."""
    before = peak = node.memory_bytes()
    with ThreadPoolExecutor(100) as pool:
        listings = [pool.submit(_request, node, "GET", "/kv?prefix=k") for _ in range(100)]
        while wait(listings, timeout=0.02).not_done:
            peak = max(peak, node.memory_bytes())
    assert {json.loads(each.result())["entries"][0]["key"] for each in listings} == {"k00"}
    assert peak - before < 100 * MIB


def test_six_exports_at_once_all_complete(node: NodeProcess) -> None:
    """Only four run at a time; the others wait instead of failing."""

    def export(_: int) -> list[bytes]:
        headers = {"Accept": "application/x-ndjson"}
        status, _headers, body = node.request("GET", "/kv", b"", headers, TIMEOUT_SECONDS)
        assert status == 200, body
        return [json.loads(line)["value"].encode() for line in body.splitlines()]

    with ThreadPoolExecutor(6) as pool:
        assert all(values == VALUES for values in pool.map(export, range(6)))
