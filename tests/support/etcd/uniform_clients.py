"""Calls etcd and anchor in the same way, so that their responses can be compared."""

from __future__ import annotations

import queue
import threading
from typing import TYPE_CHECKING, Any

import grpc

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from tests.support.etcd.watch_client import WatchRequests

if TYPE_CHECKING:
    from google.protobuf.message import Message

    from tests.support.etcd.random_requests import Request
    from tests.support.etcd.servers import Stubs

type Outcome = Message | tuple[int, str]

PATH = "/etcdserverpb.Watch/Watch"


def normalized_call(stubs: Stubs, request: Request) -> Outcome:
    try:
        response = stubs.call(request)
    except EtcdError as error:
        return error.code, error.text
    _clear_ids(response)
    if isinstance(response, pb.LeaseTimeToLiveResponse):
        response.TTL = min(response.TTL, 0)  # the remaining time depends on timing
        response.keys.sort()  # etcd returns them unordered
    if isinstance(response, pb.LeaseLeasesResponse):
        # expiry times are too close to compare the order
        response.leases.sort(key=lambda lease: lease.ID)
    return response


def _clear_ids(response: Any) -> None:
    """Clear the cluster ID, member ID and term in all headers."""
    for field, value in response.ListFields():
        if isinstance(value, pb.ResponseHeader):
            value.cluster_id = value.member_id = value.raft_term = 0
        elif field.name == "responses":
            for each in value:
                _clear_ids(getattr(each, each.WhichOneof("response")))


class EtcdClient(WatchRequests):
    """A watch stream to etcd, with grpcio."""

    def __init__(self, channel: grpc.Channel) -> None:
        self._requests: queue.Queue[pb.WatchRequest | None] = queue.Queue()
        self._responses: queue.Queue[pb.WatchResponse] = queue.Queue()
        make = channel.stream_stream(
            PATH, pb.WatchRequest.SerializeToString, pb.WatchResponse.FromString
        )
        self._call = make(iter(self._requests.get, None))
        threading.Thread(target=self._listen, daemon=True).start()

    def _listen(self) -> None:
        try:
            for response in self._call:
                self._responses.put(response)
        except grpc.RpcError:
            pass  # the stream was closed

    def send_request(self, request: pb.WatchRequest) -> None:
        self._requests.put(request)

    def read(self) -> pb.WatchResponse:
        return self._responses.get(timeout=60)

    def close(self) -> None:
        self._requests.put(None)
        self._call.cancel()
