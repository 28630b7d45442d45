"""The gRPC server, with grpcio as the client."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.support.api.admin import scrape
from tests.support.api.serving import SLEEPS, serving
from tests.support.etcd.grpc.calls import call, connected, get
from tests.support.etcd.grpc.fake_server import DONE, KILLED, FakeGrpcServer
from tests.support.etcd.grpc.raw_client import RANGE
from tests.support.stopwatch import Stopwatch

pytestmark = pytest.mark.system


def get_error(channel: grpc.Channel, key: str) -> tuple[grpc.StatusCode, str | None]:
    """Call Range for a key that fails, and return the status and its message."""
    with pytest.raises(grpc.RpcError) as caught:
        get(channel, key)
    return caught.value.code(), caught.value.details()


def test_repeated_calls_with_indexed_and_changing_headers(channel: grpc.Channel) -> None:
    for number in range(300):
        metadata = (("client-api-version", f"3.{number}"),) if number % 7 == 0 else ()
        response = get(channel, f"key{number}", metadata=metadata)
        assert response.kvs[0].key == f"key{number}".encode()
        assert response.header.revision == 7


def test_error_messages_are_preserved_exactly(channel: grpc.Channel) -> None:
    text = "etcdserver: 100 % größer\n"
    assert get_error(channel, "error") == (grpc.StatusCode.OUT_OF_RANGE, text)


def test_unexpected_exception_in_a_read_is_internal_without_details(channel: grpc.Channel) -> None:
    text = "etcdserver: internal error; see the node's log"
    assert get_error(channel, "bug") == (grpc.StatusCode.INTERNAL, text)


def test_missing_method_is_unimplemented(channel: grpc.Channel) -> None:
    with pytest.raises(grpc.RpcError) as caught:
        call(channel, "/etcdserverpb.KV/Txn")(pb.TxnRequest(), timeout=60)
    assert caught.value.code() is grpc.StatusCode.UNIMPLEMENTED
    unknown = "unknown method Txn for service etcdserverpb.KV; see `anchor.pyz help etcd`"
    assert caught.value.details() == unknown


@pytest.mark.parametrize("size", [16_000, 16_384, 70_000, 1_000_000, 30_000_000])
def test_responses_larger_than_the_windows_arrive(channel: grpc.Channel, size: int) -> None:
    assert len(get(channel, f"large-{size}").kvs[0].value) == size


@pytest.mark.parametrize("size", [0, 16_379, 16_384, 65_535, 70_000, 1_500_000])
def test_requests_up_to_the_size_limit_are_accepted(channel: grpc.Channel, size: int) -> None:
    put = call(channel, "/etcdserverpb.KV/Put")
    for _ in range(3):
        request = pb.PutRequest(key=b"k", value=b"v" * size)
        assert put(request, timeout=60).header.revision == size


@pytest.mark.parametrize(
    ("size", "code", "text"),
    [
        (1_600_000, grpc.StatusCode.INVALID_ARGUMENT, "etcdserver: request is too large"),
        (2_200_000, grpc.StatusCode.RESOURCE_EXHAUSTED, "2097152 are allowed"),
    ],
)
def test_oversized_request_is_rejected_and_the_connection_survives(
    channel: grpc.Channel, size: int, code: grpc.StatusCode, text: str
) -> None:
    request = pb.PutRequest(key=b"k", value=b"v" * size)
    with pytest.raises(grpc.RpcError) as caught:
        call(channel, "/etcdserverpb.KV/Put")(request, timeout=60)
    assert caught.value.code() is code
    assert text in str(caught.value.details())
    assert get(channel, "k").count == 1


def test_calls_are_counted_in_the_http_metrics(
    server: FakeGrpcServer, channel: grpc.Channel
) -> None:
    """By method, with the status that the JSON gateway would use."""
    with server.client() as client:
        before = scrape(client)
        get(channel, "k")
        get_error(channel, "error")
        with pytest.raises(grpc.RpcError):
            call(channel, "/etcdserverpb.KV/Txn")(pb.TxnRequest(), timeout=60)
        after = scrape(client)
    labels = [(RANGE, "200"), (RANGE, "400"), ("none", "501")]
    name = "anchor_http_requests_total"
    assert [after[name, *each] - before.get((name, *each), 0) for each in labels] == [1, 1, 1]


def test_calls_on_one_connection_run_concurrently(channel: grpc.Channel) -> None:
    with Stopwatch() as watch:
        with ThreadPoolExecutor(100) as pool:
            keys = ["sleep-1" if number % 2 else f"k{number}" for number in range(100)]
            responses = list(pool.map(lambda key: get(channel, key).kvs[0].key.decode(), keys))
        assert responses == keys
    assert watch.seconds < 10  # sequentially it would take 50 s


def test_deadline_ends_the_call_but_not_its_handler(
    server: FakeGrpcServer, channel: grpc.Channel
) -> None:
    get(channel, "k")  # A call that expires while the channel connects is never sent.
    server.log.clear()
    with pytest.raises(grpc.RpcError) as caught:
        get(channel, "sleep-0.6", timeout=0.2)
    assert caught.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
    assert get(channel, "k").count == 1
    assert server.wait_for_log(DONE)


def test_bidirectional_stream_alternates_requests_and_responses(channel: grpc.Channel) -> None:
    responded = threading.Semaphore(1)

    def requests() -> Iterator[pb.LeaseKeepAliveRequest]:
        for number in range(100):
            responded.acquire(timeout=60)
            yield pb.LeaseKeepAliveRequest(ID=number)

    stream = call(channel, "/etcdserverpb.Lease/LeaseKeepAlive")(requests(), timeout=60)
    for number, response in enumerate(stream):
        assert response.ID == number  # noqa: SIM300 - ID is not a constant
        responded.release()
    assert stream.code() is grpc.StatusCode.OK


def open_watch(channel: grpc.Channel, *keys: bytes) -> Any:
    """Open a watch stream for these keys and half-close it."""
    requests = [
        pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key)) for key in keys or (b"k",)
    ]
    return call(channel, "/etcdserverpb.Watch/Watch")(iter(requests))


def test_stream_stays_open_after_half_close_until_cancelled(
    server: FakeGrpcServer, channel: grpc.Channel
) -> None:
    stream = open_watch(channel, b"a", b"b")
    assert [next(stream).watch_id for _ in range(3)] == [0, 1, -1]
    server.log.clear()
    stream.cancel()
    assert server.wait_for_log(KILLED)


def test_stream_reports_an_error_after_its_responses(channel: grpc.Channel) -> None:
    stream = open_watch(channel, b"a", b"error")
    assert next(stream).created
    with pytest.raises(grpc.RpcError):
        next(stream)
    assert (stream.code(), stream.details()) == (
        grpc.StatusCode.UNAVAILABLE,
        "etcdserver: no leader",
    )


def test_unread_watches_do_not_block_other_calls_on_the_connection(
    server: FakeGrpcServer, channel: grpc.Channel
) -> None:
    slow = [open_watch(channel, b"flood") for _ in range(20)]
    assert all(next(stream).created for stream in slow)
    for _ in range(100):
        assert get(channel, "large-100000").count == 1
    server.log.clear()
    for stream in slow:
        stream.cancel()
    assert server.wait_for_log(KILLED)


def test_closed_connection_ends_its_streams(server: FakeGrpcServer) -> None:
    with connected(server) as channel:
        stream = open_watch(channel)  # Without a reference, grpcio would cancel it at once.
        assert next(stream).created
        server.log.clear()
    assert server.wait_for_log(KILLED)


def test_hundreds_of_streams_share_a_connection(channel: grpc.Channel) -> None:
    streams = [open_watch(channel) for _ in range(500)]
    assert all(next(stream).created for stream in streams)
    assert get(channel, "k").count == 1


def test_stop_completes_unary_calls_and_ends_streams_as_unavailable() -> None:
    with serving(kind=FakeGrpcServer) as server, connected(server) as channel:
        stream = open_watch(channel)
        assert next(stream).created
        with ThreadPoolExecutor(1) as pool:
            response = pool.submit(get, channel, "sleep-0.3")
            assert server.wait_for_log(SLEEPS)
            server.process.terminate()
            assert response.result().count == 1
        with pytest.raises(grpc.RpcError):
            list(stream)
        assert stream.details() == "etcdserver: server stopped"
        assert stream.code() is grpc.StatusCode.UNAVAILABLE
        assert server.wait() == 0
