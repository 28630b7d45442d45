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
from tests.soak.asking import Fate

if TYPE_CHECKING:
    from google.protobuf.message import Message

    from tests.cluster.processes import NodeProcess

CONNECT_SECONDS = 0.5
CHANNEL = (
    ("grpc.enable_retries", 0),
    ("grpc.use_local_subchannel_pool", 1),  # one connection per channel
    ("grpc.max_receive_message_length", -1),
)


class Call(NamedTuple):
    """The endpoint and response type for one kind of request."""

    path: str  # in gRPC
    json_path: str
    answer: type[Message]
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


class Said(NamedTuple):
    """A response message, or a gRPC status name and error text."""

    fate: Fate
    to_response: Any = None  # the response message, if any
    code: str = ""
    text: str = ""


def fate_of(code: str) -> Fate:
    """Classify a gRPC status. Only ``UNAVAILABLE`` leaves the outcome open.

    A node must never return ``DEADLINE_EXCEEDED`` or ``CANCELLED``, on which etcd's client resends
    a write. They count as decided, so the caller reports them as invalid.
    """
    if code == "UNAVAILABLE":
        return Fate.IN_DOUBT
    return Fate.NOTHING_DONE if code == "RESOURCE_EXHAUSTED" else Fate.DECIDED


class EtcdLine(Protocol):
    """A connection to one node, kept until a request fails."""

    node: NodeProcess
    is_open: bool

    def report(self, request: Message) -> Said:
        """Send a request and wait for the response. Close the connection if there is none."""

    def close(self) -> None:
        """Close the connection."""


class GrpcLine:
    """A gRPC connection that uses grpcio, an independent implementation."""

    def __init__(self, node: NodeProcess, patience_seconds: float) -> None:
        self.node = node
        self.is_open = True
        self._patience_seconds = patience_seconds
        self._channel: Any = None

    def report(self, request: Message) -> Said:
        if not self._connect():
            self.close()
            return Said(Fate.NOTHING_DONE)
        call = CALLS[type(request)]
        path = f"/etcdserverpb.{call.path}"
        how = (path, type(request).SerializeToString, call.answer.FromString)
        try:
            if call.streams:
                answers = self._channel.stream_stream(*how)(
                    iter([request]), timeout=self._patience_seconds
                )
                answer = next(answers)
                answers.cancel()
                return Said(Fate.DECIDED, answer)
            # Time out locally: a gRPC deadline would look like the node's DEADLINE_EXCEEDED.
            asked = self._channel.unary_unary(*how).future(request)
            try:
                return Said(Fate.DECIDED, asked.result(timeout=self._patience_seconds))
            except grpc.FutureTimeoutError:
                asked.cancel()
        except grpc.RpcError as error:
            code = error.code().name
            if not (call.streams and code == "DEADLINE_EXCEEDED"):
                return Said(fate_of(code), None, code, error.details() or "")
        self.close()
        return Said(Fate.IN_DOUBT)

    def _connect(self) -> bool:
        """Check that the node is reachable first, so that a failure here had no effect."""
        if self._channel is None:
            address = self.node.host, self.node.http_port
            try:  # grpcio's readiness check leaves a thread that fails when the channel closes
                socket.create_connection(address, CONNECT_SECONDS).close()
            except OSError:
                return False
            self._channel = grpc.insecure_channel("{}:{}".format(*address), CHANNEL)
        return True

    def close(self) -> None:
        self.is_open = False
        if self._channel is not None:
            self._channel.close()


class JsonLine:
    """An HTTP connection to the JSON gateway."""

    def __init__(self, node: NodeProcess, patience_seconds: float) -> None:
        self.node = node
        self.is_open = True
        self._connection = http.client.HTTPConnection(
            node.host, node.http_port, timeout=patience_seconds
        )

    def report(self, request: Message) -> Said:
        call, fate = CALLS[type(request)], Fate.NOTHING_DONE
        try:
            if self._connection.sock is None:
                self._connection.connect()
            fate = Fate.IN_DOUBT
            self._connection.request("POST", f"/v3/{call.json_path}", written(request))
            response = self._connection.getresponse()
            said = json.loads(response.read())
        except (OSError, http.client.BadStatusLine, http.client.IncompleteRead):
            self.close()
            return Said(fate)
        if failed := said.get("error"):
            error = failed if call.streams else said
            code = name_of(error)
            return Said(fate_of(code), None, code, error["message"])
        return Said(Fate.DECIDED, read(said["result"] if call.streams else said, call.answer()))

    def close(self) -> None:
        self.is_open = False
        self._connection.close()


def written(request: Message) -> bytes:
    """Encode a request as JSON."""
    return json_format.MessageToJson(request, indent=None).encode()


def read(said: dict[str, Any], answer: Any) -> Any:
    """Parse a JSON document into a response message."""
    return json_format.ParseDict(said, answer)


_CODES = {status.value[0]: status.name for status in grpc.StatusCode}


def name_of(error: dict[str, Any]) -> str:
    """Return the gRPC status name of a JSON error."""
    return _CODES[error["grpc_code"] if "grpc_code" in error else error["code"]]


class Door(Enum):
    """The two ways to use the etcd API."""

    GRPC = "grpc"
    JSON = "json"

    def line(self, node: NodeProcess, patience_seconds: float) -> EtcdLine:
        """Return a new connection to a node."""
        return (GrpcLine if self is Door.GRPC else JsonLine)(node, patience_seconds)
