"""A refused request leaves nothing in a node's memory, however often it is sent."""

import base64
import http.client
import json
import os
import select
from contextlib import closing, suppress

import grpc
import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.support.cluster.processes import RESPONSE_SECONDS, running_cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

MIB = 1 << 20
PART_BYTES = 256 << 10
REPEATS = 24  # for requests of 1 MiB; a third as many for large ones
MAX_GROWTH_BYTES = 12 * MIB
# These are refused when they are applied, so they pass through the log. Its cache and memtables
# take 40 MiB during the warm-up, and up to 50 MiB more when flushes lag. Only more requests tell
# that from a leak.
SCALES = {"unknown lease": 8, "failed condition": 8}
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


def assert_nothing_stays(node, send, scale, repeats=REPEATS):
    """The first round fills the caches and the allocator's pools."""
    for _ in range(scale * repeats // 6 + 1):
        send()
    before = node.memory_bytes()
    for _ in range(scale * repeats):
        send()
    assert node.memory_bytes() - before < scale * MAX_GROWTH_BYTES


def refuse_over_http(node, request, is_chunked, scale=1):
    """Repeat a request, check the memory, and return the statuses."""
    method, path, content, headers = request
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

    assert_nothing_stays(node, send, scale, REPEATS // 3 if len(body) > 3 * MIB else REPEATS)
    assert statuses
    return statuses


def refuse_over_grpc(node, message, metadata=(), scale=1):
    """Repeat a put, check the memory, and return the status codes."""
    codes = set()
    with grpc.insecure_channel(f"127.0.0.1:{node.http_port}") as channel:
        put = channel.unary_unary("/etcdserverpb.KV/Put")

        def send():
            with pytest.raises(grpc.RpcError) as refusal:
                put(message, timeout=RESPONSE_SECONDS, metadata=metadata)
            codes.add(refusal.value.code())

        assert_nothing_stays(node, send, scale)
    return codes


@pytest.mark.parametrize("is_chunked", [True, False], ids=["chunked", "with a length"])
@pytest.mark.parametrize("name", HTTP_REQUESTS)
def test_refused_http_requests(node, name, is_chunked):
    assert min(refuse_over_http(node, HTTP_REQUESTS[name], is_chunked, SCALES.get(name, 1))) >= 400


@pytest.mark.parametrize("name", GRPC_REQUESTS)
def test_refused_grpc_requests(node, name):
    codes = refuse_over_grpc(node, GRPC_REQUESTS[name], scale=SCALES.get(name, 1))
    assert grpc.StatusCode.UNAVAILABLE not in codes


WRITES = {
    "put": ("PUT", "/kv/k", VALUE, {}),
    "transaction": ("POST", "/txn", {"then": [PUT]}, {}),
    "import": ("POST", "/kv", {"key": "k", "value": TEXT}, NDJSON),
    "etcd put": ("POST", "/v3/kv/put", {"key": "aw==", "value": BASE64}, {}),
}


def call_auth(node, method, request):
    with grpc.insecure_channel(f"127.0.0.1:{node.http_port}") as channel:
        call = channel.unary_unary(f"/etcdserverpb.Auth/{method}")
        return call(request.SerializeToString(), timeout=RESPONSE_SECONDS)


def assert_writes_are_refused(node, statuses, code, token=None):
    """Check a valid write on each API."""
    credentials = {"authorization": token} if token else {}
    for method, path, content, headers in WRITES.values():
        request = method, path, content, headers | credentials
        assert refuse_over_http(node, request, is_chunked=True) <= statuses
    message = pb.PutRequest(key=b"k", value=VALUE).SerializeToString()
    assert refuse_over_grpc(node, message, tuple(credentials.items())) == {code}


def test_writes_without_credentials_or_permission(tmp_path):
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        for name in ("root", "app"):  # the last one has no permission, and logs in below
            call_auth(node, "UserAdd", pb.AuthUserAddRequest(name=name, password=name))
        call_auth(node, "UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root"))
        call_auth(node, "AuthEnable", pb.AuthEnableRequest())
        login = call_auth(node, "Authenticate", pb.AuthenticateRequest(name=name, password=name))
        token = pb.AuthenticateResponse.FromString(login).token
        assert_writes_are_refused(node, {400, 401}, grpc.StatusCode.INVALID_ARGUMENT)
        assert_writes_are_refused(node, {401}, grpc.StatusCode.UNAUTHENTICATED, "Bearer wrong")
        assert_writes_are_refused(node, {403}, grpc.StatusCode.PERMISSION_DENIED, f"Bearer {token}")


def test_writes_beyond_the_quota(tmp_path):
    with running_cluster(tmp_path, 1, "--quota-bytes=4MiB") as cluster:
        (node,) = cluster.nodes
        eventually(
            "the quota is reached",
            lambda: node.request("PUT", f"/kv/{os.urandom(8).hex()}", os.urandom(MIB))[0] == 507,
        )
        assert_writes_are_refused(node, {429, 507}, grpc.StatusCode.RESOURCE_EXHAUSTED)
