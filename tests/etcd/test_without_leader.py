"""The responses of a node that has lost its quorum."""

from __future__ import annotations

import re
import select
import socket
import struct
from contextlib import ExitStack, closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from tests.support.cluster.processes import running_cluster
from tests.support.etcd.grpc.raw_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    RawClient,
    frame,
)
from tests.support.etcd.servers import Stubs
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def test_only_serializable_reads_work_without_a_leader(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 2, "--request-timeout", "1s") as cluster:
        first, other = cluster.nodes
        with Stubs(f"127.0.0.1:{first.http_port}") as stubs:
            # With a quorum too, a busy machine can exceed the short request timeout.
            eventually("it is written", lambda: first.request("PUT", "/kv/a", b"here")[0] == 200)
            other.kill()
            stale, fresh = (
                pb.RequestOp(request_range=pb.RangeRequest(key=b"a", serializable=flag))
                for flag in (True, False)
            )
            for request in (
                pb.RangeRequest(key=b"a"),
                pb.PutRequest(key=b"a"),
                pb.TxnRequest(success=[stale], failure=[fresh]),
            ):
                with pytest.raises(EtcdError) as raised:
                    stubs.call(request)
                assert raised.value.code is Code.UNAVAILABLE
            for range_end in (b"", b"b"):
                serializable = pb.RangeRequest(key=b"a", range_end=range_end, serializable=True)
                response = stubs.call(serializable)
                assert isinstance(response, pb.RangeResponse)
                assert [each.value for each in response.kvs] == [b"here"]
            is_absent = pb.Compare(key=b"a", version=0)
            response = stubs.call(pb.TxnRequest(compare=[is_absent], failure=[stale]))
            assert response.responses[0].response_range.kvs[0].value == b"here"
            body = b'{"success": [{"request_range": {"key": "YQ==", "serializable": true}}]}'
            status, *rest = first.request("POST", "/v3/kv/txn", body)
            assert (status, "aGVyZQ==" in str(rest)) == (200, True)


def await_pending(node, count: int) -> None:
    line = re.compile(rb"anchor_server_proposals_pending %d\b" % count)
    eventually(f"{count} wait", lambda: line.search(node.request("GET", "/metrics")[2]))


def test_only_deletions_outlast_their_clients_while_there_is_no_leader(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 2, "--request-timeout", "120s") as cluster, ExitStack() as stack:
        first, other = cluster.nodes

        def send(method: str, path: str, body: bytes = b"") -> socket.socket:
            connection = stack.enter_context(closing(first.connection(60)))
            connection.request("GET", "/livez")  # The first request does not take the fast path.
            connection.getresponse().read()
            connection.request(method, path, body)
            return connection.sock

        assert first.request("PUT", "/kv/released?ttl=1h", b"")[0] == 200
        other.kill_and_wait()
        eventually("no leader is known", lambda: not first.status()["leader_id"])
        half_closed = send("PUT", "/kv/kept")
        half_closed.shutdown(socket.SHUT_WR)
        grpc = RawClient(SimpleNamespace(port=first.http_port))
        for stream_id, prev_kv in (1, False), (3, True):
            put = pb.PutRequest(key=b"a", prev_kv=prev_kv).SerializeToString()
            grpc.send(frame(HEADERS, END_HEADERS, stream_id, grpc.block("/etcdserverpb.KV/Put")))
            grpc.send(frame(DATA, END_STREAM, stream_id, len(put).to_bytes(5, "big") + put))
        leaving = (
            grpc.sock,
            send("PUT", "/kv/a"),
            send("POST", "/v3/kv/put", b'{"key": "YQ=="}'),
            send("DELETE", "/kv/released"),
        )
        await_pending(first, 6)
        for each in leaving:
            each.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            each.close()
        await_pending(first, 2)
        other.start()
        assert half_closed.recv(1024).startswith(b"HTTP/1.1 200")
        await_pending(first, 0)
        assert [first.request("GET", f"/kv/{key}")[0] for key in ("a", "released")] == [404, 404]


def test_half_closed_clients_are_served_after_an_election(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 2, "--request-timeout", "120s") as cluster, ExitStack() as stack:
        first, other = cluster.nodes
        assert first.request("PUT", "/kv/k", b"")[0] == 200
        other.kill_and_wait()
        eventually("no leader is known", lambda: not first.status()["leader_id"])

        def send(line: bytes, flags: int = 0) -> socket.socket:
            client = stack.enter_context(
                socket.create_connection((first.host, first.http_port), 60)
            )
            client.send(line + b" HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n", flags)
            return client

        waiting = []
        for line in [b"PUT /kv/k", b"GET /kv/k", b"GET /kv?prefix=k"] * 20:
            waiting.append(send(line, socket.MSG_MORE))  # so that a busy machine leaves no gap
            waiting[-1].shutdown(socket.SHUT_WR)
        with send(b"PUT /kv/abandoned") as leaving:
            await_pending(first, 21)
            assert not select.select([leaving], [], [], 0.5)[0]
        await_pending(first, 20)
        other.start()
        assert {each.recv(12) for each in waiting} == {b"HTTP/1.1 200"}
        assert first.request("GET", "/kv/abandoned")[0] == 404
