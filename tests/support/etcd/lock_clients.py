"""Clients of the Lock and Election services, over gRPC and JSON."""

import http.client
import json

import grpc
from google.protobuf import json_format

from anchor.etcd import election_pb2, etcd_pb2, lock_pb2
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.gateway.paths import PATHS
from anchor.etcd.methods import METHODS
from tests.support.waiting import eventually

SECONDS = 60
_GRPC_PATHS = {method.name: path for path, method in METHODS.items()}
_URLS = {method.name: f"/v3/{path}" for path, method in PATHS.items()}


def _types(name):
    kind = METHODS[_GRPC_PATHS[name]].request_type
    response = kind.__name__.replace("Request", "Response")
    module = next(each for each in (etcd_pb2, lock_pb2, election_pb2) if hasattr(each, response))
    return kind, getattr(module, response)


class Pending:
    """A call in progress. ``result`` raises EtcdError."""

    def __init__(self, result, cancel):
        self.result, self.cancel = result, cancel


class GrpcClient:
    """Calls methods by name, with the fields of the request as keywords."""

    def __init__(self, address, **options):
        self.address, self._options = address, {"timeout": SECONDS} | options
        self._channel = grpc.insecure_channel(address, [("grpc.use_local_subchannel_pool", 1)])

    def close(self):
        self._channel.close()

    def call(self, method, /, **fields):
        return self.start(method, **fields).result()

    def keys(self, name):
        """Return the keys of a queue in order."""
        found = self.call("range", key=name + b"/", range_end=name + b"0").kvs
        return [each.key for each in sorted(found, key=lambda each: each.create_revision)]

    def lease(self, seconds=600):
        return self.call("lease_grant", TTL=seconds).ID

    def start(self, method, /, **fields):
        """Start a call. For a stream, each ``result`` returns the next response."""
        kind, response = _types(method)
        stub = self._channel.unary_stream(
            _GRPC_PATHS[method], kind.SerializeToString, response.FromString
        )
        responses = stub(kind(**fields), **self._options)

        def result():
            try:
                return next(responses)
            except grpc.RpcError as error:
                raise EtcdError(Code(error.code().value[0]), error.details()) from None

        return Pending(result, responses.cancel)


class JsonClient(GrpcClient):
    """The same over the JSON gateway."""

    def __init__(self, address):
        self.address, self._connections = address, []

    def close(self):
        for connection in self._connections:
            connection.close()

    def start(self, method, /, **fields):
        kind, response_type = _types(method)
        connection = http.client.HTTPConnection(self.address, timeout=SECONDS)
        self._connections.append(connection)
        connection.request("POST", _URLS[method], json_format.MessageToJson(kind(**fields)))
        responses = []

        def result():
            if not responses:
                responses.append(connection.getresponse())
                self._connections.append(responses[0])
            body = json.loads(responses[0].readline())
            if "code" in body:
                raise EtcdError(Code(body["code"]), body["message"])
            return json_format.ParseDict(body.get("result", body), response_type())

        def cancel():
            for each in (*responses, connection):
                each.close()

        return Pending(result, cancel)


def await_queue(client, name, length):
    eventually(f"{length} keys are queued", lambda: len(client.keys(name)) == length)


def enqueue(client, name, method="lock", **fields):
    length = len(client.keys(name))
    pending = client.start(method, name=name, **({"lease": client.lease()} | fields))
    await_queue(client, name, length + 1)
    return pending
