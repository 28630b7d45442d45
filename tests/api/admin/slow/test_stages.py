"""Each kind of slowness in a real cluster is blamed on its stage, on every API."""

import base64
import json
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import grpc
import pytest
from hpack import Encoder

from anchor.etcd import etcd_pb2 as pb
from tests.api.admin.slow.support import (
    DELAY_MS,
    THRESHOLD_MS,
    blames,
    control_file,
    requests_since,
    slow_apply,
    slow_disk,
    slow_document,
    start,
)
from tests.support.cli.processes import run
from tests.support.cluster.etcd_connections import GrpcConnection, JsonConnection
from tests.support.cluster.processes import RESPONSE_SECONDS, Cluster
from tests.support.cluster.shims import compile_shim
from tests.support.etcd.grpc.raw_client import frame
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

VALUE = b"a-value-that-must-not-appear"
LARGE_VALUE = bytes(1 << 20)
NDJSON = "application/x-ndjson"
TIMEOUT_MS = 3000


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Three nodes. No delay here causes an election."""
    directory = tmp_path_factory.mktemp("slow")
    shim = compile_shim("fsync_faults", directory)
    flags = f"--slow-threshold={THRESHOLD_MS}ms", f"--request-timeout={TIMEOUT_MS}ms"
    nodes = Cluster(directory, 3, "--election-timeout=4s", *flags)
    try:
        for node in nodes.nodes:
            start(node, LD_PRELOAD=str(shim), FSYNC_FAULT=str(control_file(node, "disk")))
        nodes.wait_until_healthy()
        for number in range(12):
            send(nodes.leader(), "PUT", f"/kv/large/{number}", LARGE_VALUE)
        yield nodes
        for text in (json.dumps(slow_document(nodes.leader())), *map(log_of, nodes.nodes)):
            assert VALUE.decode() not in text
            assert base64.b64encode(VALUE).decode() not in text
    finally:
        print(nodes.logs())
        nodes.kill_all()


def log_of(node):
    return node.log_path.read_text()


def gauge(node, name):
    metrics = send(node, "GET", "/metrics").decode()
    return float(metrics.partition(f"\nanchor_{name} ")[2].split()[0])


def followers(cluster):
    leader = cluster.leader()
    return [node for node in cluster.nodes if node is not leader]


def send(node, method, path, body=None, headers=None):
    status, _, content = node.request(method, path, body, headers)
    assert status < 300, content
    return content


def call(node, request, kind=GrpcConnection):
    with closing(kind(node, RESPONSE_SECONDS)) as connection:
        result = connection.call(request)
    assert not result.code, result
    return result.response


def txn_of(key):
    return pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(key=key, value=VALUE))])


def put(node):
    send(node, "PUT", "/kv/a%20key", VALUE)


def transact(node):
    body = {"then": [{"put": "t", "value": VALUE.decode()}]}
    send(node, "POST", "/txn", json.dumps(body).encode(), {"Content-Type": "application/json"})


def import_keys(node):
    line = json.dumps({"key": "i", "value": VALUE.decode()}).encode()
    send(node, "POST", "/kv", line, {"Content-Type": NDJSON})


WRITES = [
    ("http", "PUT /kv/{key}", {"key": "a key", "status": "200", "client": "127.0.0.1"}, put),
    ("http", "DELETE /kv/{key}", {"key": "d"}, lambda n: send(n, "DELETE", "/kv/d")),
    ("http", "DELETE /kv", {"prefix": "p/"}, lambda n: send(n, "DELETE", "/kv?prefix=p/")),
    ("http", "POST /txn", {"key": "t"}, transact),
    ("http", "POST /kv", {"failed": False}, import_keys),
    (
        "grpc",
        "Put",
        {"key": "g", "status": "OK"},
        lambda n: call(n, pb.PutRequest(key=b"g", value=VALUE)),
    ),
    ("grpc", "Txn", {"key": "/w==", "key_encoding": "base64"}, lambda n: call(n, txn_of(b"\xff"))),
    (
        "grpc",
        "DeleteRange",
        {"key": "q", "range_end": "qz"},
        lambda n: call(n, pb.DeleteRangeRequest(key=b"q", range_end=b"qz")),
    ),
    ("etcd-json", "Txn", {"key": "j"}, lambda n: call(n, txn_of(b"j"), JsonConnection)),
    (
        "etcd-json",
        "LeaseGrant",
        {},
        lambda n: call(n, pb.LeaseGrantRequest(TTL=600), JsonConnection),
    ),
]
READS = [
    (
        "http",
        "GET /kv/{key}",
        {"key": "none", "status": "404", "failed": False},
        lambda n: n.request("GET", "/kv/none"),
    ),
    ("http", "GET /kv/{key}", {"key": "large/0"}, lambda n: send(n, "GET", "/kv/large/0")),
    ("http", "GET /kv", {"prefix": "p/"}, lambda n: send(n, "GET", "/kv?prefix=p/")),
    ("grpc", "Range", {"key": "g"}, lambda n: call(n, pb.RangeRequest(key=b"g"))),
    (
        "grpc",
        "Range",
        {"prefix": "p/"},
        lambda n: call(n, pb.RangeRequest(key=b"p/", range_end=b"p0")),
    ),
    (
        "etcd-json",
        "Range",
        {"key": "j"},
        lambda n: call(n, pb.RangeRequest(key=b"j"), JsonConnection),
    ),
]


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_slow_fsync_is_blamed_on_the_disk(cluster, role):
    node = cluster.leader() if role == "leader" else followers(cluster)[0]
    with slow_disk(node):
        for api, operation, fields, write in WRITES:
            with blames(node, "disk", api=api, operation=operation, **fields):
                write(node)


def test_slow_followers_are_blamed_on_replication(cluster):
    leader, (first, second) = cluster.leader(), followers(cluster)
    lease = call(leader, pb.LeaseGrantRequest(TTL=600)).ID
    with slow_disk(first), slow_disk(second):
        for api, operation, fields, write in WRITES[::5]:
            with blames(leader, "replication", api=api, operation=operation, **fields):
                write(leader)
        with blames(leader, "replication", api="grpc", operation="LeaseKeepAlive"):
            call(leader, pb.LeaseKeepAliveRequest(ID=lease))


@contextmanager
def paused(nodes):
    with ExitStack() as stack:
        for node in nodes:
            node.pause()
            stack.callback(node.resume)
        yield


def while_paused(nodes, read, node):
    with ThreadPoolExecutor(1) as pool:
        with paused(nodes):
            result = pool.submit(read, node)
            eventually(
                "the reader has connected",
                lambda: result.done() or gauge(node, "http_connections") > 1,
            )
            time.sleep(3 * DELAY_MS / 1000)  # the fault; the request has no event to wait for
        result.result()


@pytest.mark.parametrize(("api", "operation", "fields", "read"), READS)
def test_a_read_behind_a_paused_leader_is_blamed_on_replication(
    cluster, api, operation, fields, read
):
    leader, node = cluster.leader(), followers(cluster)[0]
    with blames(node, "replication", api=api, operation=operation, **fields):
        while_paused([leader], read, node)


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_slow_state_machine_is_blamed_on_apply(cluster, role):
    node = cluster.leader() if role == "leader" else followers(cluster)[0]
    with slow_apply(node):
        for api, operation, fields, write in WRITES[::3]:
            with blames(node, "apply", api=api, operation=operation, **fields):
                write(node)


def wait_until_logged(node, index):
    eventually("the write is in the log", lambda: node.status()["last_log_index"] > index)


@pytest.mark.parametrize(("api", "operation", "fields", "write"), WRITES[::5])
def test_a_write_behind_another_round_is_blamed_on_queueing(cluster, api, operation, fields, write):
    leader = cluster.leader()
    index = leader.status()["last_log_index"]
    with (
        blames(leader, "queueing", api=api, operation=operation, **fields),
        ThreadPoolExecutor() as pool,
    ):
        with slow_disk(leader, "hang"):
            first = pool.submit(send, leader, "PUT", "/kv/first", b"")
            wait_until_logged(leader, index)
            second = pool.submit(write, leader)
            eventually("both wait", lambda: gauge(leader, "server_proposals_pending") == 2)
            time.sleep(DELAY_MS / 1000)
        first.result(), second.result()


def test_requests_that_time_out_or_are_cancelled_are_reported(cluster):
    leader, node = cluster.leader(), followers(cluster)[0]
    with (
        slow_disk(node, "hang"),
        grpc.insecure_channel(f"{node.host}:{node.http_port}") as channel,
        blames(node, "queueing", key="cancelled", failed=True),
        blames(node, "disk", key="late", status="504", failed=True),
        ThreadPoolExecutor() as pool,
    ):
        index = leader.status()["last_log_index"]
        late = pool.submit(node.request, "PUT", "/kv/late", VALUE)
        wait_until_logged(leader, index)
        request = pb.PutRequest(key=b"cancelled").SerializeToString()
        with pytest.raises(grpc.RpcError):
            channel.unary_unary("/etcdserverpb.KV/Put")(request, timeout=1)
        assert late.result()[0] == 504
    eventually("the node is ready again", lambda: node.request("GET", "/readyz")[0] == 200)


def narrow_socket(node):
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    sock.settimeout(RESPONSE_SECONDS)
    sock.connect((node.host, node.http_port))
    return sock


RANGE_BODY = b'{"key": "bGFyZ2Uv", "range_end": "bGFyZ2Uw"}'
SLOW_READS = {
    "export": (
        "GET /kv",
        f"GET /kv?prefix=large/ HTTP/1.1\r\nAccept: {NDJSON}\r\nHost: localhost\r\n\r\n".encode(),
    ),
    "values": ("GET /kv/{key}", b"GET /kv/large/1 HTTP/1.1\r\nHost: localhost\r\n\r\n" * 12),
    "values through Falcon": (
        "GET /kv/{key}",
        b"GET /kv/large/1 HTTP/1.1\r\nHost: localhost\r\nTE: x\r\n\r\n" * 12,
    ),
    "range": (
        "Range",
        b"POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%b"
        % (len(RANGE_BODY), RANGE_BODY),
    ),
}


@pytest.mark.parametrize("name", SLOW_READS)
def test_a_client_that_stops_reading_is_blamed_on_sending(cluster, name):
    (operation, request), node = SLOW_READS[name], cluster.leader()
    with (
        blames(node, "sending", operation=operation, status="disconnected", failed=True),
        narrow_socket(node) as sock,
    ):
        sock.sendall(request)
        sock.recv(1)
        time.sleep(4 * DELAY_MS / 1000)


def start_call(sock, method, request):
    """Send the headers of a gRPC call, and return its message, which is still to be sent."""
    path = f"/etcdserverpb.KV/{method}"
    fields = {
        ":method": "POST",
        ":scheme": "http",
        ":path": path,
        "content-type": "application/grpc",
    }
    block = Encoder().encode(fields)
    sock.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0) + frame(1, 4, 1, block))
    return request.ByteSize().to_bytes(5, "big") + request.SerializeToString()


def test_a_grpc_client_with_a_closed_window_is_blamed_on_sending(cluster):
    node = cluster.leader()
    with (
        blames(node, "sending", api="grpc", key="large/2", status="CANCELLED"),
        narrow_socket(node) as sock,
    ):
        sock.sendall(frame(0, 1, 1, start_call(sock, "Range", pb.RangeRequest(key=b"large/2"))))
        received = 0
        while received < 60_000:
            received += len(sock.recv(65536))
        time.sleep(2 * DELAY_MS / 1000)


@pytest.mark.parametrize("status", ["OK", "CANCELLED"])
def test_a_slow_grpc_upload_is_blamed_on_sending(cluster, status):
    node = cluster.leader()
    with narrow_socket(node) as sock, blames(node, "sending", operation="Put", status=status):
        message = start_call(sock, "Put", pb.PutRequest(key=b"upload", value=VALUE))
        sock.sendall(frame(0, 0, 1, message[:10]))
        sock.recv(1)
        time.sleep(2 * DELAY_MS / 1000)
        cancel = frame(3, 0, 1, (8).to_bytes(4, "big"))
        sock.sendall(frame(0, 1, 1, message[10:]) if status == "OK" else cancel)


def test_a_slow_upload_is_blamed_on_sending(cluster):
    node = cluster.leader()
    with blames(node, "sending", key="upload", status="200"), narrow_socket(node) as sock:
        sock.sendall(b"PUT /kv/upload HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n")
        sock.sendall(b"Expect: 100-continue\r\nConnection: close\r\n\r\n")
        assert sock.recv(100).startswith(b"HTTP/1.1 100")
        time.sleep(DELAY_MS / 1000)
        sock.sendall(b"ab")
        assert b"".join(iter(lambda: sock.recv(4096), b"")).startswith(b"HTTP/1.1 200")


def test_waiting_on_purpose_is_not_slow(cluster):
    node, since = cluster.leader(), time.time()
    node.request("GET", f"/kv/waited?wait={DELAY_MS}ms")
    with closing(node.connection(RESPONSE_SECONDS)) as connection:
        connection.request("GET", "/watch?prefix=waited")
        connection.getresponse()
        time.sleep(DELAY_MS / 1000)
    with slow_apply(node), blames(node, "apply", key="a key"):
        put(node)
    assert {request.get("key") for request in requests_since(node, since)} == {"a key"}


def test_any_member_lists_all_members_and_names_the_missing(cluster):
    leader, (asked, absent) = cluster.leader(), followers(cluster)
    with slow_apply(leader), blames(leader, "apply", key="\x1b[2J\n"):
        send(leader, "PUT", "/kv/%1B[2J%0A", VALUE)
    endpoint = f"--endpoints={asked.host}:{asked.http_port}"
    document = json.loads(run("slow", endpoint, "--json", "--limit=3").stdout)
    times = [request["time"] for request in document["requests"]]
    assert times == sorted(times, reverse=True)
    assert 1 <= len(times) <= 3
    assert [member["threshold_ms"] for member in document["members"]] == [THRESHOLD_MS] * 3
    absent.kill()
    result = run("slow", endpoint)
    assert result.returncode == 0
    assert rb"PUT /kv/\x1b[2J\n" in result.stdout
    assert b"\x1b" not in result.stdout
    assert f"warning: {absent.node_id} is not included" in result.stderr.decode()
    start(
        absent,
        LD_PRELOAD=str(absent.directory.parent / "fsync_faults.so"),
        FSYNC_FAULT=str(control_file(absent, "disk")),
    )
    cluster.wait_until_healthy()
