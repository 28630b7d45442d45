"""Finished streams and connections are freed by reference counting.

The cyclic garbage of 1,100 watch streams once stalled the event loop for 300 ms when it was
collected.
"""

import base64
import json
import os
import queue
import signal
import socket
import sys
from contextlib import ExitStack, closing
from types import SimpleNamespace

import grpc
import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.support.api.serving import Client
from tests.support.cluster import processes
from tests.support.cluster.processes import running_cluster
from tests.support.etcd.grpc.http2_client import Http2Client
from tests.support.etcd.lock_clients import GrpcClient, await_queue
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

STREAMS = 100
MAX_OBJECTS_PER_STREAM = 3  # leaves room for the garbage of one connection and of the polling
WATCH = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k"))
REPLAY = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k", start_revision=1))


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    directory = tmp_path_factory.mktemp("node")
    command = [sys.executable, "-m", "tests.etcd.garbage_node", str(directory / "garbage")]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(processes, "command", lambda *_: command)
        with running_cluster(directory, 1) as cluster:
            (node,) = cluster.nodes
            node.request("PUT", "/kv/k", b"v")
            node.garbage_file = directory / "garbage"
            yield node


def take_garbage(node):
    node.garbage_file.unlink(missing_ok=True)
    os.kill(*node._children(), signal.SIGVTALRM)
    eventually("a garbage report", node.garbage_file.exists)
    return json.loads(node.garbage_file.read_text())


def grpc_streams(node, path, request, *, cancel=False):
    """Open streams on one connection, then cancel them or just disconnect."""
    with grpc.insecure_channel(f"127.0.0.1:{node.http_port}") as channel:
        queues = [queue.SimpleQueue() for _ in range(STREAMS)]
        calls = [channel.stream_stream(path)(iter(each.get, None)) for each in queues]
        for requests, call in zip(queues, calls, strict=True):
            requests.put(request.SerializeToString())
            next(call)
        for call in calls if cancel else ():
            call.cancel()
    for requests in queues:
        requests.put(None)


def json_watches(node):
    body = json.dumps({"create_request": {"key": base64.b64encode(b"k").decode()}})
    request = f"POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
    with ExitStack() as stack:
        for _ in range(STREAMS):
            client = stack.enter_context(socket.create_connection(("127.0.0.1", node.http_port)))
            client.sendall((request + body).encode())
            assert client.recv(1 << 16).startswith(b"HTTP/1.1 200")


def http2_requests(node):
    with closing(
        Http2Client(SimpleNamespace(client=lambda _: Client("127.0.0.1", node.http_port)))
    ) as client:
        for _ in range(STREAMS // 2):
            client.begin("GET", "/watch?prefix=none")
            assert client.request("PUT", "/kv/k", b"v", {"content-length": "1"}).status == 200


def cancelled_locks(node):
    with closing(GrpcClient(f"127.0.0.1:{node.http_port}")) as client:
        held = client.call("lock", name=b"l")
        waiting = [client.start("lock", name=b"l") for _ in range(STREAMS // 2)]
        await_queue(client, b"l", 1 + len(waiting))
        for call in waiting:
            call.cancel()
        await_queue(client, b"l", 1)
        client.call("unlock", key=held.key)


def hosts(node):
    """Renew a lease on each of many connections, and then disconnect."""
    request = pb.LeaseKeepAliveRequest(ID=1).SerializeToString()
    for _ in range(STREAMS):
        with grpc.insecure_channel(f"127.0.0.1:{node.http_port}") as channel:
            requests = queue.SimpleQueue()
            requests.put(request)
            renew = channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")
            next(call := renew(iter(requests.get, None)))
        assert call.done()
        requests.put(None)


CLIENTS = {
    "hosts": hosts,
    "HTTP/2 request": http2_requests,
    "cancelled lock": cancelled_locks,
    "cancelled watch": lambda node: grpc_streams(
        node, "/etcdserverpb.Watch/Watch", WATCH, cancel=True
    ),
    "disconnected watch": lambda node: grpc_streams(node, "/etcdserverpb.Watch/Watch", WATCH),
    "watch with history": lambda node: grpc_streams(node, "/etcdserverpb.Watch/Watch", REPLAY),
    "keep-alive": lambda node: grpc_streams(
        node, "/etcdserverpb.Lease/LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=1)
    ),
    "JSON watch": json_watches,
}


@pytest.mark.parametrize("name", CLIENTS)
def test_finished_streams_leave_no_cyclic_garbage(node, name):
    def has_no_other_client():
        return b"\nanchor_http_connections 1.0" in node.request("GET", "/metrics")[2]

    for _ in range(2):  # the first round imports modules and fills caches
        take_garbage(node)
        CLIENTS[name](node)
        eventually("the end of all connections", has_no_other_client)
    garbage = take_garbage(node)
    assert sum(garbage.values()) <= MAX_OBJECTS_PER_STREAM * STREAMS, str(garbage)
