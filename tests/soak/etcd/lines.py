"""One request to one node through etcd's door, and what its answer means for who asked."""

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
    ("grpc.use_local_subchannel_pool", 1),  # each has a connection of its own
    ("grpc.max_receive_message_length", -1),
)


class Call(NamedTuple):
    """Where requests of a kind go."""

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
    """What came back: an answer, or gRPC's name of an error with its text."""

    fate: Fate
    to_response: Any = None  # the message that belongs to the request
    code: str = ""
    text: str = ""


def fate_of(code: str) -> Fate:
    """What an error says of what was asked for: only one leaves that open.

    So nobody may be told ``DEADLINE_EXCEEDED`` or ``CANCELLED``, which etcd's own client takes for
    a reason to send a write again: here they are as wrong as nonsense is.
    """
    if code == "UNAVAILABLE":
        return Fate.IN_DOUBT
    return Fate.NOTHING_DONE if code == "RESOURCE_EXHAUSTED" else Fate.DECIDED


class EtcdLine(Protocol):
    """A connection to one node, kept for as long as it answers."""

    node: NodeProcess
    is_open: bool

    def report(self, request: Message) -> Said:
        """Send a request and wait for the answer; without one the line is closed."""

    def close(self) -> None:
        """Hang up."""


class GrpcLine:
    """One in gRPC, by a client that is somebody else's code."""

    def __init__(self, node: NodeProcess, patience_seconds: float) -> None:
        self.node = node
        self.is_open = True
        self._patience_seconds = patience_seconds
        self._channel: Any = None

    def report(self, request: Message) -> Said:
        """Send a request and wait for the answer; without one the line is closed."""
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
            # The patience is not gRPC's, or nobody knew whose DEADLINE_EXCEEDED it is.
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
        """Reach the node before anything is asked, so that it is known that nothing was."""
        if self._channel is None:
            address = self.node.host, self.node.http_port
            try:  # grpcio's own way leaves a thread behind that minds if the channel is closed
                socket.create_connection(address, CONNECT_SECONDS).close()
            except OSError:
                return False
            self._channel = grpc.insecure_channel("{}:{}".format(*address), CHANNEL)
        return True

    def close(self) -> None:
        """Hang up."""
        self.is_open = False
        if self._channel is not None:
            self._channel.close()


class JsonLine:
    """One in JSON, over plain HTTP."""

    def __init__(self, node: NodeProcess, patience_seconds: float) -> None:
        self.node = node
        self.is_open = True
        self._connection = http.client.HTTPConnection(
            node.host, node.http_port, timeout=patience_seconds
        )

    def report(self, request: Message) -> Said:
        """Send a request and wait for the answer; without one the line is closed."""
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
        """Hang up."""
        self.is_open = False
        self._connection.close()


def written(request: Message) -> bytes:
    """Write a request in JSON."""
    return json_format.MessageToJson(request, indent=None).encode()


def read(said: dict[str, Any], answer: Any) -> Any:  # noqa: ANN401 - any message
    """Read an answer in JSON."""
    return json_format.ParseDict(said, answer)


_CODES = {status.value[0]: status.name for status in grpc.StatusCode}


def name_of(error: dict[str, Any]) -> str:
    """Give the code of an error in JSON, by gRPC's name."""
    return _CODES[error["grpc_code"] if "grpc_code" in error else error["code"]]


class Door(Enum):
    """How somebody comes by etcd's door."""

    GRPC = "grpc"
    JSON = "json"

    def line(self, node: NodeProcess, patience_seconds: float) -> EtcdLine:
        """Give a way to ask a node."""
        return (GrpcLine if self is Door.GRPC else JsonLine)(node, patience_seconds)
