"""gzip-compressed requests."""

import gzip
import random
import zlib
from pathlib import Path

import grpc
import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.grpc.request_body import MAX_REQUEST_BYTES, TOO_LARGE
from tests.support.etcd.grpc.calls import call
from tests.support.etcd.grpc.raw_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    RESET,
    WATCH,
    RawClient,
    frame,
)

pytestmark = pytest.mark.system

PUT, GZIP = "/etcdserverpb.KV/Put", grpc.Compression.Gzip
REQUEST = gzip.compress(pb.RangeRequest(key=b"k").SerializeToString())
MAX_VALUE_BYTES = MAX_REQUEST_BYTES - 4


def compressed_call(client, stream_id, wire, flag=1, encoding="gzip", **fields):
    fields |= {"grpc_encoding": encoding} if encoding else {}
    data = bytes([flag]) + len(wire).to_bytes(4, "big") + wire
    head = frame(HEADERS, END_HEADERS, stream_id, client.block(**fields))
    return head + frame(DATA, END_STREAM, stream_id, data)


def peak_memory_bytes(server):
    with Path(f"/proc/{server.worker_pid}/status").open() as status:
        return next(int(line.split()[1]) << 10 for line in status if line.startswith("VmHWM"))


@pytest.mark.parametrize("size", [0, 1000, 16_381, 16_382, 200_000, MAX_VALUE_BYTES])
def test_request_is_decompressed(channel, size):
    for value in (bytes(size), random.Random(size).randbytes(size).hex()[:size].encode()):
        response = call(channel, PUT)(pb.PutRequest(value=value), compression=GZIP, timeout=60)
        assert response.header.revision == size


def test_size_limit_applies_to_the_content(channel):
    with pytest.raises(grpc.RpcError) as caught:
        call(channel, PUT)(pb.PutRequest(value=bytes(MAX_VALUE_BYTES + 1)), compression=GZIP)
    assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert caught.value.details() == TOO_LARGE


def test_stream_mixes_small_large_and_oversized_requests(channel):
    sizes = [1, 1000, 1 << 20, 1000, 1 << 20, 2 << 20]
    requests = (pb.WatchRequest(create_request={"key": bytes(size)}) for size in sizes)
    responses = call(channel, WATCH)(requests, compression=GZIP, timeout=60)
    assert [next(responses).watch_id for _ in sizes[:-1]] == [0, 1, 2, 3, 4]
    with pytest.raises(grpc.RpcError, match=TOO_LARGE):
        next(responses)


def test_highly_compressed_request_is_not_expanded_beyond_the_limit(server, channel):
    before = peak_memory_bytes(server)
    with pytest.raises(grpc.RpcError, match=TOO_LARGE):
        call(channel, PUT)(pb.PutRequest(value=bytes(40 << 20)), compression=GZIP, timeout=60)
    assert peak_memory_bytes(server) - before < 20 << 20


def test_concurrent_requests_wait_for_memory_and_cancelled_ones_return_it(server):
    slow = pb.RangeRequest(key=b"sleep-0.02", range_end=bytes(1 << 20))
    wire, stream_ids = gzip.compress(slow.SerializeToString()), range(1, 300, 2)
    before = peak_memory_bytes(server)
    with RawClient(server) as client:
        client.send(b"".join(compressed_call(client, each, wire) for each in stream_ids))
        assert client.read_response(1)[0]["grpc-status"] == "0"
        client.send(b"".join(frame(RESET, 0, each, bytes(4)) for each in stream_ids[1:70]))
        assert client.read_response(stream_ids[-1])[0]["grpc-status"] == "0"
    assert peak_memory_bytes(server) - before < 60 << 20


@pytest.mark.parametrize(
    ("wire", "flag", "encoding", "code", "text"),
    [
        (REQUEST, 1, "gzip", "0", ""),
        (b"", 0, "gzip", "0", ""),
        (b"", 0, "snappy", "0", ""),
        (REQUEST[:-1], 1, "gzip", "13", "truncated"),
        (b"", 1, "gzip", "13", "truncated"),
        (REQUEST + b"x", 1, "gzip", "13", "data follows"),
        (REQUEST[:-8] + bytes(8), 1, "gzip", "13", "incorrect data check"),
        (gzip.compress(bytes(100_000))[:-1], 1, "gzip", "13", "truncated"),
        (REQUEST, 1, "", "13", "without grpc-encoding"),
        (REQUEST, 2, "gzip", "13", "invalid compressed flag 2"),
        (zlib.compress(b""), 1, "deflate", "12", "'deflate' is not supported; use gzip"),
    ],
    ids=range(11),
)
def test_status_for_each_kind_of_message(server, wire, flag, encoding, code, text):
    with RawClient(server) as client:
        client.send(compressed_call(client, 1, wire, flag, encoding))
        fields, _ = client.read_response(1)
        assert fields["grpc-status"] == code
        assert text in fields.get("grpc-message", "")
        assert fields.get("grpc-accept-encoding") == ("gzip" if code == "12" else None)
        client.send(client.range_call(3))
        assert client.read_response(3)[0]["grpc-status"] == "0"
