"""The gRPC server, with grpcio as the client."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

import grpc
import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.methods import METHODS
from tests.api.serving import SLEEPS, serving
from tests.api.test_metrics import scrape
from tests.etcd.door_serving import DONE, KILLED, DoorServer
from tests.etcd.raw import RANGE
from tests.stopwatch import Stopwatch

if TYPE_CHECKING:
    from collections.abc import Iterator

    from google.protobuf.message import Message

_ANSWERS: dict[str, type[Message]] = {
    "/etcdserverpb.KV/Range": pb.RangeResponse,
    "/etcdserverpb.KV/Put": pb.PutResponse,
    "/etcdserverpb.KV/Txn": pb.TxnResponse,
    "/etcdserverpb.Watch/Watch": pb.WatchResponse,
    "/etcdserverpb.Lease/LeaseKeepAlive": pb.LeaseKeepAliveResponse,
}


@pytest.fixture(scope="module")
def server() -> Iterator[DoorServer]:
    """Yield a server for the tests that do not stop it."""
    with serving(kind=DoorServer) as running:
        assert isinstance(running, DoorServer)
        yield running


@pytest.fixture
def channel(server: DoorServer) -> Iterator[grpc.Channel]:
    """Yield a channel with its own connection."""
    with connected(server) as connection:
        yield connection


def connected(server: DoorServer) -> grpc.Channel:
    """Open a channel that does not share its connection with others."""
    options = [("grpc.use_local_subchannel_pool", 1), ("grpc.max_receive_message_length", -1)]
    return grpc.insecure_channel(f"127.0.0.1:{server.port}", options)


def call(channel: grpc.Channel, path: str) -> Any:  # noqa: ANN401 - unary or streaming
    """Return the stub of a method."""
    make = channel.stream_stream if METHODS[path].is_streaming else channel.unary_unary
    to_bytes = METHODS[path].request_type.SerializeToString
    return make(path, to_bytes, _ANSWERS[path].FromString)


def get(channel: grpc.Channel, key: str, **options: Any) -> pb.RangeResponse:  # noqa: ANN401
    """Call Range for a key."""
    answer: pb.RangeResponse = call(channel, "/etcdserverpb.KV/Range")(
        pb.RangeRequest(key=key.encode()), **({"timeout": 20} | options)
    )
    return answer


def refusal(channel: grpc.Channel, key: str) -> tuple[grpc.StatusCode, str | None]:
    """Call Range for a key that fails, and return the status and its message."""
    with pytest.raises(grpc.RpcError) as caught:
        get(channel, key)
    return caught.value.code(), caught.value.details()


def test_a_question_is_answered_again_and_again(channel: grpc.Channel) -> None:
    for number in range(300):
        metadata = (("client-api-version", f"3.{number}"),) if number % 7 == 0 else ()
        answer = get(channel, f"key{number}", metadata=metadata)
        assert answer.kvs[0].key == f"key{number}".encode()
        assert answer.header.revision == 7


def test_errors_keep_their_texts(channel: grpc.Channel) -> None:
    text = "etcdserver: 100 % größer\n"
    assert refusal(channel, "error") == (grpc.StatusCode.OUT_OF_RANGE, text)


def test_a_bug_is_an_unknown_outcome(channel: grpc.Channel) -> None:
    text = "etcdserver: request timed out"
    assert refusal(channel, "bug") == (grpc.StatusCode.UNAVAILABLE, text)


def test_a_call_that_is_not_there_is_unimplemented(channel: grpc.Channel) -> None:
    with pytest.raises(grpc.RpcError) as caught:
        call(channel, "/etcdserverpb.KV/Txn")(pb.TxnRequest(), timeout=60)
    assert caught.value.code() is grpc.StatusCode.UNIMPLEMENTED
    unknown = "unknown method Txn for service etcdserverpb.KV; see `anchor.pyz help etcd`"
    assert caught.value.details() == unknown


@pytest.mark.parametrize("size", [16_000, 16_384, 70_000, 1_000_000, 30_000_000])
def test_an_answer_may_be_large(channel: grpc.Channel, size: int) -> None:
    assert len(get(channel, f"large-{size}").kvs[0].value) == size


@pytest.mark.parametrize("size", [0, 16_379, 16_384, 65_535, 70_000, 1_500_000])
def test_a_request_may_be_large(channel: grpc.Channel, size: int) -> None:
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
def test_a_request_may_be_too_large(
    channel: grpc.Channel, size: int, code: grpc.StatusCode, text: str
) -> None:
    request = pb.PutRequest(key=b"k", value=b"v" * size)
    with pytest.raises(grpc.RpcError) as caught:
        call(channel, "/etcdserverpb.KV/Put")(request, timeout=60)
    assert caught.value.code() is code
    assert text in str(caught.value.details())
    assert get(channel, "k").count == 1


def test_calls_are_counted(server: DoorServer, channel: grpc.Channel) -> None:
    """By method, with the status that the JSON gateway would use."""
    with server.client() as client:
        before = scrape(client)
        get(channel, "k")
        refusal(channel, "error")
        with pytest.raises(grpc.RpcError):
            call(channel, "/etcdserverpb.KV/Txn")(pb.TxnRequest(), timeout=60)
        after = scrape(client)
    asked = [(RANGE, "200"), (RANGE, "400"), ("none", "501")]
    name = "anchor_http_requests_total"
    assert [after[name, *each] - before.get((name, *each), 0) for each in asked] == [1, 1, 1]


def test_a_compressed_request_is_refused(channel: grpc.Channel) -> None:
    with pytest.raises(grpc.RpcError) as caught:
        get(channel, "k" * 10_000, compression=grpc.Compression.Gzip)
    assert caught.value.code() is grpc.StatusCode.UNIMPLEMENTED


def test_many_calls_at_once_do_not_wait_for_each_other(channel: grpc.Channel) -> None:
    with Stopwatch() as watch:
        with ThreadPoolExecutor(100) as pool:
            keys = ["sleep-1" if number % 2 else f"k{number}" for number in range(100)]
            answers = list(pool.map(lambda key: get(channel, key).kvs[0].key.decode(), keys))
        assert answers == keys
    assert watch.seconds < 10  # sequentially it would take 50 s


def test_a_deadline_ends_the_call_for_its_client(server: DoorServer, channel: grpc.Channel) -> None:
    with pytest.raises(grpc.RpcError) as caught:
        get(channel, "sleep-0.6", timeout=0.2)
    assert caught.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
    assert get(channel, "k").count == 1
    assert server.says(DONE)


def test_a_stream_goes_both_ways(channel: grpc.Channel) -> None:
    answered = threading.Semaphore(1)

    def requests() -> Iterator[pb.LeaseKeepAliveRequest]:
        for number in range(100):
            answered.acquire(timeout=60)
            yield pb.LeaseKeepAliveRequest(ID=number)

    stream = call(channel, "/etcdserverpb.Lease/LeaseKeepAlive")(requests(), timeout=60)
    for number, answer in enumerate(stream):
        assert answer.ID == number  # noqa: SIM300 - not a constant
        answered.release()
    assert stream.code() is grpc.StatusCode.OK


def watching(channel: grpc.Channel, *keys: bytes) -> Any:  # noqa: ANN401 - grpcio's
    """Open a watch stream for these keys and half-close it."""
    requests = [
        pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key)) for key in keys or (b"k",)
    ]
    return call(channel, "/etcdserverpb.Watch/Watch")(iter(requests))


def test_a_stream_outlives_the_half_close(server: DoorServer, channel: grpc.Channel) -> None:
    stream = watching(channel, b"a", b"b")
    assert [next(stream).watch_id for _ in range(3)] == [0, 1, -1]
    server.log.clear()
    stream.cancel()
    assert server.says(KILLED)


def test_a_stream_ends_as_its_call_does(channel: grpc.Channel) -> None:
    stream = watching(channel, b"a", b"error")
    assert next(stream).created
    with pytest.raises(grpc.RpcError):
        next(stream)
    assert (stream.code(), stream.details()) == (
        grpc.StatusCode.UNAVAILABLE,
        "etcdserver: no leader",
    )


def test_a_watch_that_nobody_reads_harms_nobody(server: DoorServer, channel: grpc.Channel) -> None:
    slow = [watching(channel, b"flood") for _ in range(20)]
    assert all(next(stream).created for stream in slow)
    for _ in range(100):
        assert get(channel, "large-100000").count == 1
    server.log.clear()
    for stream in slow:
        stream.cancel()
    assert server.says(KILLED)


def test_a_lost_connection_ends_its_streams(server: DoorServer) -> None:
    with connected(server) as channel:
        assert next(watching(channel)).created
        server.log.clear()
    assert server.says(KILLED)


def test_hundreds_of_streams_share_a_connection(channel: grpc.Channel) -> None:
    streams = [watching(channel) for _ in range(500)]
    assert all(next(stream).created for stream in streams)
    assert get(channel, "k").count == 1


def test_a_stop_lets_calls_end_and_tells_streams() -> None:
    with serving(kind=DoorServer) as server, connected(server) as channel:  # type: ignore[arg-type]
        stream = watching(channel)
        assert next(stream).created
        with ThreadPoolExecutor(1) as pool:
            answer = pool.submit(get, channel, "sleep-0.3")
            assert server.says(SLEEPS)
            server.process.terminate()
            assert answer.result().count == 1
        with pytest.raises(grpc.RpcError):
            list(stream)
        assert stream.details() == "etcdserver: server stopped"
        assert stream.code() is grpc.StatusCode.UNAVAILABLE
        assert server.wait() == 0
