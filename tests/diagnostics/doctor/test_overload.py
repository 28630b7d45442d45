"""One client offers three real nodes far more work than fits its deadlines."""

import itertools
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from threading import Event
from types import SimpleNamespace

import pytest

from anchor.client import Client
from anchor.etcd import etcd_pb2 as pb
from tests.support.cluster.processes import running_cluster
from tests.support.diagnostics.fixing import wait_for
from tests.support.etcd.grpc.raw_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    WINDOW,
    RawClient,
    frame,
)
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

TTL, WAVE = 6, 800
OK, REFUSED = "0", "8"
READS = pb.TxnRequest(success=[{"request_range": {"key": b"a", "range_end": b"b"}}] * 30)


def flood(node, stopped):
    """Send waves of transactions that each write their own key. Return the status by key."""
    statuses, stream_ids = {}, itertools.count(1, 2)
    with RawClient(SimpleNamespace(port=node.http_port)) as client:
        client.send(frame(WINDOW, 0, 0, (1 << 30).to_bytes(4, "big")))
        while not stopped.is_set():
            keys = {n: f"txn/{node.http_port}/{n}" for n in itertools.islice(stream_ids, WAVE)}
            for stream_id, key in keys.items():
                put = pb.TxnRequest(success=[{"request_put": {"key": key.encode()}}])
                wire = READS.SerializeToString() + put.SerializeToString()
                head = client.block("/etcdserverpb.KV/Txn", grpc_timeout="400m")
                body = frame(DATA, END_STREAM, stream_id, len(wire).to_bytes(5, "big") + wire)
                client.send(frame(HEADERS, END_HEADERS, stream_id, head) + body)
            responses = client.frames()
            while keys:
                kind, flags, stream_id, content = next(responses)
                if kind == HEADERS and flags & END_STREAM:
                    trailers = dict(client.decoder.decode(content))
                    statuses[keys.pop(stream_id)] = trailers["grpc-status"]
    return statuses


def status_of_light_put(node):
    with closing(HTTPConnection(node.host, node.http_port, 60, ("127.0.0.2", 0))) as connection:
        connection.request("PUT", "/kv/light", b"v")
        with connection.getresponse() as response:
            return response.status


def test_an_overload_costs_only_the_heavy_clients_requests(tmp_path):
    with (
        running_cluster(tmp_path, 3, "--election-timeout=2000") as cluster,
        Client([node.url for node in cluster.nodes]) as client,
        ThreadPoolExecutor(3) as pool,
    ):
        leader, stopped, light = cluster.leader(), Event(), []
        term = leader.status()["term"]
        with client.lock("held", ttl=TTL) as lock:
            floods = [pool.submit(flood, node, stopped) for node in cluster.nodes]
            try:
                ends_at = time.monotonic() + TTL + 1
                while time.monotonic() < ends_at:
                    light += map(status_of_light_put, cluster.nodes)
                wait_for(leader, "overload", "warn", "the heaviest client is 127.0.0.1")
            finally:
                stopped.set()
            statuses = {key: code for each in floods for key, code in each.result().items()}
            assert not lock.lost
        assert set(light) == {200}
        assert leader.status()["term"] == term
        stored = {entry.key.decode() for entry in client.items("txn/")}
        assert {key in stored for key in statuses if statuses[key] == OK} == {True}
        assert {key in stored for key in statuses if statuses[key] == REFUSED} == {False}
        metrics = leader.request("GET", "/metrics")[2].decode()
        assert 'anchor_overload_heaviest_client{client="127.0.0.1"}' in metrics
        assert "anchor_overload_refusals_total 0" not in metrics
        eventually("the log names the client", lambda: "client is 127.0.0.1" in cluster.logs())
