"""A token's TTL on real nodes, whose wall clock the tests move."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from queue import Queue

import grpc
import pytest

from anchor.client import Client, Refused
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd import lock_pb2
from tests.support.cluster.clocks import HostClock
from tests.support.cluster.passwords import RECIPE, etcdctl, log_in, provision
from tests.support.cluster.processes import Cluster
from tests.support.cluster.shims import compile_shim
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

DAY = 86_400
STALE = {"X-Consistency": "stale"}


@pytest.fixture
def clock(tmp_path):
    return HostClock(tmp_path / "clock", 0)


@pytest.fixture
def cluster(tmp_path, clock):
    """Two nodes that read ``clock``, after ``auth enable``. The first one has root's token."""
    cluster = Cluster(tmp_path, 2)
    node, library = cluster.nodes[0], compile_shim("clock_jumps", tmp_path)
    try:
        for each in cluster.nodes:
            each.start(LD_PRELOAD=str(library), CLOCK_OFF_BY=str(clock.path))
        cluster.wait_until_healthy()
        provision(node, *RECIPE, "put app/k v", "auth enable")
        node.token = log_in(node, "root")
        node.token = create(node, "root")
        yield cluster
    finally:
        print(cluster.logs())
        cluster.kill_all()


def create(node, user, **fields):
    def post():  # The cluster may still be changing to the newest protocol.
        status, _, body = node.request("POST", f"/users/{user}/tokens", json.dumps(fields).encode())
        return status == 201 and json.loads(body)["token"]

    return eventually("the token is created", post)


def test_an_expired_token_is_rejected_on_every_api_and_its_streams_end(cluster, clock):
    node = cluster.nodes[0]
    token = create(node, "app", ttl="30d")
    headers, metadata = {"Authorization": f"Bearer {token}"}, [("token", token)]
    with ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor())
        channel = stack.enter_context(grpc.insecure_channel(f"{node.host}:{node.http_port}"))
        connection = stack.enter_context(closing(node.connection(60)))
        client = stack.enter_context(Client(node.url, token=token))

        def call(path, request):
            method = channel.unary_unary(path)
            return method(request.SerializeToString(), metadata=metadata, timeout=60)

        def stream(path, request):
            requests = Queue()
            stack.callback(requests.put, None)
            requests.put(request.SerializeToString())
            method = channel.stream_stream(path)
            responses = method(iter(requests.get, None), metadata=metadata, timeout=60)
            next(responses)
            return requests, responses

        def statuses():
            for request in (
                ("GET", "/kv/app/k"),
                ("PUT", "/kv/app/other", b"v"),
                ("POST", "/v3/kv/range", b'{"key": "YXBwL2s="}'),
            ):
                connection.request(*request, headers=headers)
                response = connection.getresponse()
                response.read()
                yield response.status

        for lease in (1, 2):
            call("/etcdserverpb.Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=600))
        lock = "/v3lockpb.Lock/Lock"
        call(lock, lock_pb2.LockRequest(name=b"app/lock", lease=1))
        waiter = pool.submit(call, lock, lock_pb2.LockRequest(name=b"app/lock", lease=2))
        eventually("it waits", lambda: node.request("GET", "/kv/app/lock/2")[0] == 200)
        watch = stack.enter_context(client.watch("app/k"))
        request = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"app/k"))
        _, events = stream("/etcdserverpb.Watch/Watch", request)
        renewal = pb.LeaseKeepAliveRequest(ID=1)
        renewals, renewed = stream("/etcdserverpb.Lease/LeaseKeepAlive", renewal)
        assert [*statuses()] == [200, 200, 200]
        assert etcdctl(node, f"--user=app:{token} put app/other v") == "OK\n"

        clock.set(31 * DAY)
        with pytest.raises(Refused, match="unauthenticated"):
            next(watch)
        with pytest.raises(grpc.RpcError, match=r"invalid auth token: the token \w+ has expired"):
            next(events)
        assert waiter.exception().code() is grpc.StatusCode.UNAUTHENTICATED
        renewals.put(renewal.SerializeToString())
        with pytest.raises(grpc.RpcError, match="invalid auth token"):
            next(renewed)
        with pytest.raises(grpc.RpcError, match="invalid auth token"):
            call("/etcdserverpb.KV/Range", pb.RangeRequest(key=b"app/k"))
        assert [*statuses()] == [401, 401, 401]
    assert b"has expired" in node.request("GET", "/whoami", None, headers)[2]
    assert "authentication failed" in etcdctl(node, f"--user=app:{token} get app/k")
    assert node.request("GET", "/kv/app/k")[0] == 200


def test_a_token_expires_on_a_node_without_a_quorum(cluster, clock):
    node, other = cluster.nodes
    headers = {"Authorization": f"Bearer {create(node, 'app', ttl='1h')}"}

    def read():
        return node.request("GET", "/kv/app/k", None, STALE | headers)[0]

    assert read() == 200
    other.kill()
    assert read() == 200
    clock.set(3601)
    eventually("the read is rejected", lambda: read() != 200)
    assert node.request("GET", "/kv/app/k", None, STALE)[0] == 200


def test_an_event_stream_ends_when_its_token_expires(cluster, clock):
    node = cluster.nodes[0]
    token = create(node, "monitor", state=True, ttl="30d")
    headers = {"Accept": "text/event-stream", "Authorization": f"Bearer {token}"}
    with closing(node.connection(60)) as connection, ThreadPoolExecutor() as pool:
        connection.request("GET", "/events", None, headers)
        body = pool.submit(connection.getresponse().read)
        clock.set(31 * DAY)
        try:
            assert body.result(30).startswith(b"retry:")
        finally:
            node.kill()  # ends the read if the stream is still open
