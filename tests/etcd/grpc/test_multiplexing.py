"""Many calls at once on one connection of a real client to a real node."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import grpc
import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.support.api.serving import serving
from tests.support.cluster.processes import NodeProcess, running_cluster
from tests.support.cluster.secure import running_secure_cluster
from tests.support.etcd.client_programs import go_scenario
from tests.support.etcd.grpc.calls import call, connected, get
from tests.support.etcd.grpc.fake_server import FakeGrpcServer
from tests.support.etcd.grpc.raw_client import WATCH
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """Return a single node."""
    with running_cluster(tmp_path_factory.mktemp("node"), 1) as cluster:
        yield cluster.nodes[0]


@pytest.mark.parametrize(
    "sizes", ["100x40000", "1500x10 1200x17000 30x300000 12x1500000"], ids=["equal", "mixed"]
)
def test_all_calls_of_a_burst_from_the_go_client_succeed(node: NodeProcess, sizes: str) -> None:
    """The client interleaves their frames, and keeps a lease alive on the same connection."""
    with go_scenario("burst", f"127.0.0.1:{node.http_port}", *sizes.split()):
        pass


@pytest.mark.parametrize(("streams", "size"), [(100, 1_000_000), (1500, 10)])
def test_all_watch_streams_of_a_connection_receive_a_put(
    node: NodeProcess, streams: int, size: int
) -> None:
    """The put uses the same connection."""
    with go_scenario("fan-out", f"127.0.0.1:{node.http_port}", str(streams), str(size)):
        pass


@contextmanager
def watch_streams(channel: grpc.Channel, count: int, **options: Any) -> Iterator[list[Any]]:
    """Open streams that each watch the key ``k``."""
    request = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k"))
    streams = [call(channel, WATCH)(iter([request]), timeout=120, **options) for _ in range(count)]
    try:
        assert all(next(stream).created for stream in streams)
        yield streams
    finally:
        for stream in streams:
            stream.cancel()


def test_bursts_and_large_events_pass_through_tls(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    """The client is grpcio."""
    directory = create_pki(tmp_path_factory.mktemp("secure") / "credentials", "node1")
    with running_secure_cluster(directory, 1) as cluster:
        (node,) = cluster.nodes
        trust = grpc.ssl_channel_credentials((directory / "ca.crt").read_bytes())
        token = [("token", node.token)]
        with (
            grpc.secure_channel(f"localhost:{node.http_port}", trust) as channel,
            watch_streams(channel, 80, metadata=token) as streams,
        ):
            put = call(channel, "/etcdserverpb.KV/Put")
            values = [(b"k", 1_000_000), *[(b"a", 40_000)] * 100, *[(b"b", 1_500_000)] * 8]
            puts = [
                put.future(pb.PutRequest(key=key, value=bytes(size)), timeout=60, metadata=token)
                for key, size in values
            ]
            assert len({each.result().header.revision for each in puts}) == len(values)
            assert all(len(next(each).events[0].kv.value) == 1_000_000 for each in streams)


def test_watch_streams_are_limited_by_the_watch_limit_of_the_node() -> None:
    """Other calls go on, and a closed stream frees a slot for a new one."""
    with serving(kind=FakeGrpcServer, max_connections=40) as server:
        assert isinstance(server, FakeGrpcServer)
        with connected(server) as channel, watch_streams(channel, 30) as streams:
            with pytest.raises(grpc.RpcError) as caught, watch_streams(channel, 1):
                pass
            assert caught.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
            assert "too many watch streams: this node allows 30" in str(caught.value.details())
            renew = call(channel, "/etcdserverpb.Lease/LeaseKeepAlive")
            assert next(renew(iter([pb.LeaseKeepAliveRequest(ID=1)]), timeout=60)).ID == 1
            streams[0].cancel()
            assert get(channel, "k").count == 1
            with watch_streams(channel, 1):
                pass
