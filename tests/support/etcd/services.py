"""Sends etcd's writes and keep-alives."""

from __future__ import annotations

from typing import TYPE_CHECKING

import grpc

from anchor.etcd import etcd_pb2 as pb

if TYPE_CHECKING:
    from tests.support.cluster.processes import NodeProcess


LEASE = 0x1EA5E
_PATH = "/etcdserverpb.Lease/LeaseKeepAlive"


def keep_alive(node: NodeProcess) -> int | None:
    """Renew the lease and return its TTL, or None if the node is unavailable."""
    with grpc.insecure_channel(f"{node.host}:{node.http_port}") as channel:
        call = channel.stream_stream(
            _PATH,
            pb.LeaseKeepAliveRequest.SerializeToString,
            pb.LeaseKeepAliveResponse.FromString,
        )
        try:
            (response,) = call(iter([pb.LeaseKeepAliveRequest(ID=LEASE)]), timeout=10)
        except grpc.RpcError as error:
            if error.code() is not grpc.StatusCode.UNAVAILABLE:
                raise
            return None
    ttl_seconds: int = response.TTL
    return ttl_seconds


def put(key, value=b""):
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=value))


def delete(key):
    return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key))


def update(key, revision, value=b"v", lease=0):
    return pb.TxnRequest(
        compare=[pb.Compare(key=key, target=pb.Compare.MOD, mod_revision=revision)],
        success=[pb.RequestOp(request_put=pb.PutRequest(key=key, value=value, lease=lease))],
        failure=[pb.RequestOp(request_range=pb.RangeRequest(key=key))],
    )
