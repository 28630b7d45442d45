"""Sends one request to one node through the etcd API and classifies the result."""

from __future__ import annotations

import http.client
import json
import socket
from enum import Enum
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

import grpc
from google.protobuf import json_format

from anchor.etcd import etcd_pb2 as pb
from tests.support.cluster.http_connection import Certainty

if TYPE_CHECKING:
    from google.protobuf.message import Message

    from tests.support.cluster.processes import NodeProcess

CONNECT_SECONDS = 0.5
CHANNEL_OPTIONS = (
    ("grpc.enable_retries", 0),
    ("grpc.use_local_subchannel_pool", 1),  # one connection per channel
    ("grpc.max_receive_message_length", -1),
)


class Call(NamedTuple):
    """The endpoint and response type for one kind of request."""

    path: str  # in gRPC
    json_path: str
    response_type: type[Message]
    streams: bool = False


CALLS: dict[type[Message], Call] = {
    pb.RangeRequest: Call("KV/Range", "kv/range", pb.RangeResponse),
    pb.PutRequest: Call("KV/Put", "kv/put", pb.PutResponse),
    pb.DeleteRangeRequest: Call("KV/DeleteRange", "kv/deleterange", pb.DeleteRangeResponse),
    pb.TxnRequest: Call("KV/Txn", "kv/txn", pb.TxnResponse),
    pb.LeaseGrantRequest: Call("Lease/LeaseGrant", "lease/grant", pb.LeaseGrantResponse),
    pb.LeaseKeepAliveRequest: Call(
        "Lease/LeaseKeepAlive", "lease/keepalive", pb.LeaseKeepAliveResponse, streams=True
    ),
    pb.WatchRequest: Call("Watch/Watch", "watch", pb.WatchResponse, streams=True),
}


class EtcdResult(NamedTuple):
    """A response message, or a gRPC status name and error text."""

    certainty: Certainty
    response: Any = None  # the response message, if any
    code: str = ""
    text: str = ""


def certainty_of(code: str) -> Certainty:
    """Classify a gRPC status. Only ``UNAVAILABLE`` leaves the outcome open.

    A node must never return ``DEADLINE_EXCEEDED`` or ``CANCELLED``, on which etcd's client resends
    a write. They count as decided, so the caller reports them as invalid.
    """
    if code == "UNAVAILABLE":
        return Certainty.IN_DOUBT
    return Certainty.NOT_APPLIED if code == "RESOURCE_EXHAUSTED" else Certainty.DECIDED


class EtcdConnection(Protocol):
    """A connection to one node, kept until a request fails."""

    node: NodeProcess
    is_open: bool

    def call(self, request: Message) -> EtcdResult:
        """Send a request and wait for the response. Close the connection if there is none."""

    def close(self) -> None:
        """Close the connection."""


class GrpcConnection:
    """A gRPC connection that uses grpcio, an independent implementation."""

    def __init__(self, node: NodeProcess, timeout_seconds: float) -> None:
        self.node = node
        self.is_open = True
        self._timeout_seconds = timeout_seconds
        self._channel: Any = None

    def call(self, request: Message) -> EtcdResult:
        if not self._connect():
            self.close()
            return EtcdResult(Certainty.NOT_APPLIED)
        call = CALLS[type(request)]
        path = f"/etcdserverpb.{call.path}"
        method = (path, type(request).SerializeToString, call.response_type.FromString)
        try:
            if call.streams:
                responses = self._channel.stream_stream(*method)(
                    iter([request]), timeout=self._timeout_seconds
                )
                response = next(responses)
                responses.cancel()
                return EtcdResult(Certainty.DECIDED, response)
            # Time out locally: a gRPC deadline would look like the node's DEADLINE_EXCEEDED.
            future = self._channel.unary_unary(*method).future(request)
            try:
                return EtcdResult(Certainty.DECIDED, future.result(timeout=self._timeout_seconds))
            except grpc.FutureTimeoutError:
                future.cancel()
        except grpc.RpcError as error:
            code = error.code().name
            if not (call.streams and code == "DEADLINE_EXCEEDED"):
                return EtcdResult(certainty_of(code), None, code, error.details() or "")
        self.close()
        return EtcdResult(Certainty.IN_DOUBT)

    def _connect(self) -> bool:
        """Check that the node is reachable first, so that a failure here had no effect."""
        if self._channel is None:
            address = self.node.host, self.node.http_port
            try:  # grpcio's readiness check leaves a thread that fails when the channel closes
                socket.create_connection(address, CONNECT_SECONDS).close()
            except OSError:
                return False
            self._channel = grpc.insecure_channel("{}:{}".format(*address), CHANNEL_OPTIONS)
        return True

    def close(self) -> None:
        self.is_open = False
        if self._channel is not None:
            self._channel.close()


class JsonConnection:
    """An HTTP connection to the JSON gateway."""

    def __init__(self, node: NodeProcess, timeout_seconds: float) -> None:
        self.node = node
        self.is_open = True
        self._connection = http.client.HTTPConnection(
            node.host, node.http_port, timeout=timeout_seconds
        )

    def call(self, request: Message) -> EtcdResult:
        call, certainty = CALLS[type(request)], Certainty.NOT_APPLIED
        try:
            if self._connection.sock is None:
                self._connection.connect()
            certainty = Certainty.IN_DOUBT
            self._connection.request("POST", f"/v3/{call.json_path}", to_json(request))
            response = self._connection.getresponse()
            document = json.loads(response.read())
        except OSError, http.client.BadStatusLine, http.client.IncompleteRead:
            self.close()
            return EtcdResult(certainty)
        if failed := document.get("error"):
            error = failed if call.streams else document
            code = status_name_of(error)
            return EtcdResult(certainty_of(code), None, code, error["message"])
        return EtcdResult(
            Certainty.DECIDED,
            from_json(document["result"] if call.streams else document, call.response_type()),
        )

    def close(self) -> None:
        self.is_open = False
        self._connection.close()


def to_json(request: Message) -> bytes:
    """Encode a request as JSON."""
    return json_format.MessageToJson(request, indent=None).encode()


def from_json(document: dict[str, Any], response: Any) -> Any:
    """Parse a JSON document into a response message."""
    return json_format.ParseDict(document, response)


_CODES = {status.value[0]: status.name for status in grpc.StatusCode}


def status_name_of(error: dict[str, Any]) -> str:
    """Return the gRPC status name of a JSON error."""
    return _CODES[error["grpc_code"] if "grpc_code" in error else error["code"]]


class EtcdApi(Enum):
    """The two ways to use the etcd API."""

    GRPC = "grpc"
    JSON = "json"

    def connect(self, node: NodeProcess, timeout_seconds: float) -> EtcdConnection:
        """Return a new connection to a node."""
        return (GrpcConnection if self is EtcdApi.GRPC else JsonConnection)(node, timeout_seconds)
