"""Calls the fake gRPC server through grpcio."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import grpc

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.methods import METHODS

if TYPE_CHECKING:
    from google.protobuf.message import Message

    from tests.support.etcd.grpc.fake_server import FakeGrpcServer


_RESPONSE_TYPES: dict[str, type[Message]] = {
    "/etcdserverpb.KV/Range": pb.RangeResponse,
    "/etcdserverpb.KV/Put": pb.PutResponse,
    "/etcdserverpb.KV/Txn": pb.TxnResponse,
    "/etcdserverpb.Watch/Watch": pb.WatchResponse,
    "/etcdserverpb.Lease/LeaseKeepAlive": pb.LeaseKeepAliveResponse,
}


def connected(server: FakeGrpcServer) -> grpc.Channel:
    """Open a channel that does not share its connection with others."""
    options = [("grpc.use_local_subchannel_pool", 1), ("grpc.max_receive_message_length", -1)]
    return grpc.insecure_channel(f"127.0.0.1:{server.port}", options)


def call(channel: grpc.Channel, path: str) -> Any:
    """Return the stub of a method."""
    make = channel.stream_stream if METHODS[path].is_streaming else channel.unary_unary
    to_bytes = METHODS[path].request_type.SerializeToString
    return make(path, to_bytes, _RESPONSE_TYPES[path].FromString)


def get(channel: grpc.Channel, key: str, **options: Any) -> pb.RangeResponse:
    """Call Range for a key."""
    response: pb.RangeResponse = call(channel, "/etcdserverpb.KV/Range")(
        pb.RangeRequest(key=key.encode()), **({"timeout": 20} | options)
    )
    return response
