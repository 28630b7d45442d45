"""A refused request leaves nothing in a node's memory, however often it is sent."""

import base64
import http.client
import json
import select
from contextlib import closing, suppress

import grpc
import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.cluster.processes import RESPONSE_SECONDS, running_cluster

pytestmark = pytest.mark.system

MIB = 1 << 20
PART_BYTES = 256 << 10
REPEATS = 24  # for requests of 1 MiB; a third as many for large ones
MAX_GROWTH_BYTES = 12 * MIB
VALUE, TEXT, HUGE = bytes(MIB), "x" * MIB, b" " * (9 * MIB)
BASE64 = base64.b64encode(VALUE).decode()
NDJSON = {"Content-Type": "application/x-ndjson"}
PUT = {"put": "k", "value": TEXT}

HTTP_REQUESTS = {
    "large value": ("PUT", "/kv/k", HUGE, {}),
    "large transaction": ("POST", "/txn", HUGE, {}),
    "large import line": ("POST", "/kv", b"{" + HUGE, NDJSON),
    "large JSON body": ("POST", "/sessions", HUGE, {}),
    "large etcd request": ("POST", "/v3/kv/put", HUGE, {}),
    "large etcd watch": ("POST", "/v3/watch", HUGE, {}),
    "large command": ("POST", "/txn", {"then": [PUT | {"put": key} for key in "abcd"]}, {}),
    "malformed transaction": ("POST", "/txn", b'"' + TEXT.encode(), {}),
    "invalid transaction": ("POST", "/txn", {"then": [PUT, {"unknown": 1}]}, {}),
    "invalid import line": ("POST", "/kv", {"value": TEXT}, NDJSON),
    "malformed etcd request": ("POST", "/v3/kv/put", b'"' + TEXT.encode(), {}),
    "etcd put without a key": ("POST", "/v3/kv/put", {"value": BASE64}, {}),
    "unknown lease": ("POST", "/v3/kv/put", {"key": "aw==", "value": BASE64, "lease": 7}, {}),
    "failed condition": ("PUT", "/kv/k", VALUE, {"If-Match": '"1"'}),
    "invalid query": ("PUT", "/kv/k?ttl=never", VALUE, {}),
    "unknown route": ("POST", "/unknown", VALUE, {}),
    "large head": ("GET", "/kv/k", b"", {"X-Large": TEXT}),
}
GRPC_REQUESTS = {
    "large message": pb.PutRequest(key=b"k", value=VALUE * 3).SerializeToString(),
    "large value": pb.PutRequest(key=b"k", value=bytes(1800 << 10)).SerializeToString(),
    "malformed message": b"\xff" * MIB,
    "no key": pb.PutRequest(value=VALUE).SerializeToString(),
    "unknown lease": pb.PutRequest(key=b"k", value=VALUE, lease=7).SerializeToString(),
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("node"), 1, "--snapshot-bytes=4MiB") as cluster:
        yield cluster.nodes[0]


def parts_until_response(connection, body):
    """Stop sending once the node has refused the request, as curl does."""
    for start in range(0, len(body), PART_BYTES):
        if select.select([connection.sock], [], [], 0)[0]:
            return
        yield body[start : start + PART_BYTES]


def assert_nothing_stays(node, send, repeats=REPEATS):
    """The first round fills the caches and the allocator's pools."""
    for _ in range(repeats // 6 + 1):
        send()
    before = node.memory_bytes()
    for _ in range(repeats):
        send()
    assert node.memory_bytes() - before < MAX_GROWTH_BYTES


@pytest.mark.parametrize("is_chunked", [True, False], ids=["chunked", "with a length"])
@pytest.mark.parametrize("name", HTTP_REQUESTS)
def test_refused_http_requests(node, name, is_chunked):
    method, path, content, headers = HTTP_REQUESTS[name]
    body = content if isinstance(content, bytes) else json.dumps(content).encode()
    statuses = set()

    if not is_chunked:
        headers = headers | {"Content-Length": str(len(body))}

    def send():
        with closing(node.connection(RESPONSE_SECONDS)) as connection:
            with suppress(ConnectionError):  # the node may respond before the body ends
                connection.request(method, path, parts_until_response(connection, body), headers)
            with suppress(ConnectionError, http.client.ResponseNotReady):
                statuses.add(connection.getresponse().status)

    assert_nothing_stays(node, send, REPEATS // 3 if len(body) > 3 * MIB else REPEATS)
    assert statuses
    assert min(statuses) >= 400


@pytest.mark.parametrize("name", GRPC_REQUESTS)
def test_refused_grpc_requests(node, name):
    with grpc.insecure_channel(f"127.0.0.1:{node.http_port}") as channel:
        put = channel.unary_unary("/etcdserverpb.KV/Put")

        def send():
            with pytest.raises(grpc.RpcError) as refusal:
                put(GRPC_REQUESTS[name], timeout=RESPONSE_SECONDS)
            assert refusal.value.code() is not grpc.StatusCode.UNAVAILABLE

        assert_nothing_stays(node, send)
