"""Makes every kind of write through every API, and notes what the history should show for it."""

from __future__ import annotations

import http.client
import json
import socket
import ssl
from base64 import b64encode
from contextlib import ExitStack, closing
from types import SimpleNamespace
from urllib.parse import quote

import grpc

from anchor.etcd import election_pb2, lock_pb2
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.methods import AUTH_METHODS, METHODS
from anchor.settings import join_address
from tests.support.cluster.processes import HttpsConnection
from tests.support.etcd.grpc.http2_client import Http2Client

_PATHS = {method.name: path for path, method in (METHODS | AUTH_METHODS).items()}


class Caller(ExitStack):
    """A client with one connection per protocol. It uses TLS if it is given the certificates."""

    def __init__(self, node, certificates=None, *, token="", user=""):
        super().__init__()
        self._address = node.host, node.http_port
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}
        self._metadata = [("token", token)] if token else []
        self._ca = certificates and certificates / "ca.crt"
        own = certificates / f"user-{user}" if user else None
        self._own = [own / "client.crt", own / "client.key"] if own else []
        target = join_address(*self._address)
        if self._ca:
            pems = [file.read_bytes() for file in (self._ca, *reversed(self._own))]
            channel = grpc.secure_channel(target, grpc.ssl_channel_credentials(*pems))
            connection = HttpsConnection(*self._address, context=self._tls_context())
        else:
            channel = grpc.insecure_channel(target)
            connection = http.client.HTTPConnection(*self._address)
        connection.timeout = 60
        self._channel = self.enter_context(channel)
        self._connection = self.enter_context(closing(connection))

    def _tls_context(self):
        context = ssl.create_default_context(cafile=self._ca)
        if self._own:
            context.load_cert_chain(*self._own)
        return context

    def http1(self, method, path, body, headers):
        self._connection.request(method, path, body, self._headers | headers)
        response = self._connection.getresponse()
        return response.status, response.read()

    def http2(self, method, path, body, headers):
        sock = socket.create_connection(self._address, 60)
        server = SimpleNamespace(client=lambda _: SimpleNamespace(sock=sock))
        with closing(Http2Client(server, self._ca and self._tls_context())) as client:
            response = client.request(method, path, body or b"", self._headers | headers)
        return response.status, response.body

    def grpc(self, name, request, metadata=()):
        """Call an etcd method and return its serialized response."""
        call = self._channel.unary_unary(_PATHS[name], type(request).SerializeToString)
        return call(request, timeout=60, metadata=[*self._metadata, *metadata])


class AllWrites:
    """``expected`` lists the key, type and message of each change so far.

    Each write has its own message or none, so a message that outlives its request is noticed.
    """

    def __init__(self, caller, prefix):
        self._caller, self._prefix = caller, prefix
        self.expected = []

    def run(self):
        self._http(self._caller.http1)
        self._http(self._caller.http2)
        self._gateway()
        self._grpc()
        self._locks()

    def _next_message(self, kind, *keys):
        message = None if keys[0].endswith("/plain") else f" №{len(self.expected)}: 100%41\nvoilà"
        self.expected += [(key, kind, message) for key in keys]
        return quote(message or "")

    def _send(self, send, change, method, path, body=None, **headers):
        if message := self._next_message(*change):
            headers["X-Message"] = message
        if isinstance(body, dict):
            body = json.dumps(body).encode()
        status, response = send(method, path, body, headers | {"X-Forwarded-For": "192.0.2.1"})
        assert status == 200, (method, path, response)

    def _call(self, change, name, request):
        message = self._next_message(*change)
        return self._caller.grpc(name, request, [("anchor-message", message)] if message else [])

    def _http(self, send):
        key, other, plain = (self._prefix + name for name in ("a", "b", "plain"))
        put, delete, path = ("put", key), ("delete", key), f"/kv/{key}"
        self._send(send, put, "PUT", path, b"1")
        self._send(send, put, "PUT", path, b"2")  # on the event loop
        self._send(send, ("put", plain), "PUT", f"/kv/{plain}", bytes(100_000))
        self._send(send, ("delete", plain), "DELETE", f"/kv/{plain}")
        self._send(send, put, "PUT", path, bytes(100_000))  # on the connection's greenlet
        self._send(send, put, "PUT", f"{path}?ttl=1h", b"3")
        self._send(send, put, "PUT", path, b"4", **{"If-Match": "*"})
        self._send(send, delete, "DELETE", path)
        self._send(send, put, "PUT", path, b"5", TE="trailers")  # for Falcon, over HTTP/1.1
        self._send(send, delete, "DELETE", path, TE="trailers")
        self._send(send, ("put", plain), "PUT", f"/kv/{plain}", b"", TE="trailers")
        self._send(send, ("delete", plain), "DELETE", f"/kv/{plain}")
        puts = [{"put": each, "value": "6"} for each in (key, other)]
        self._send(send, ("put", key, other), "POST", "/txn", {"then": puts})
        self._send(send, ("delete", key, other), "DELETE", f"/kv?prefix={self._prefix}")
        lines = "".join(f'{{"key": "{each}", "value": "7"}}\n' for each in (key, other)).encode()
        ndjson = {"Content-Type": "application/x-ndjson"}
        self._send(send, ("put", key, other), "POST", "/kv", lines, **ndjson)
        self._send(send, ("delete", other), "DELETE", f"/kv/{other}")
        session = json.loads(send("POST", "/sessions", b"{}", {})[1])["session"]
        self._send(send, put, "PUT", f"{path}?session={session}", b"8")
        self._send(send, ("expire", key), "DELETE", f"/sessions/{session}")

    def _gateway(self):
        key, send = f"{self._prefix}json", self._caller.http1
        named = {"key": b64encode(key.encode()).decode()}
        for root in ("/v3", "/v3beta"):  # the fast parser and Falcon
            self._send(send, ("put", key), "POST", f"{root}/kv/put", named)
            self._send(send, ("delete", key), "POST", f"{root}/kv/deleterange", named)
            transaction = {
                "success": [{"request_put": named | {"lease": (lease := self._grant())}}]
            }
            self._send(send, ("put", key), "POST", f"{root}/kv/txn", transaction)
            self._send(send, ("expire", key), "POST", f"{root}/lease/revoke", {"ID": lease})
        held = f"{key}/{(lease := self._grant()):x}"
        lock = {"name": named["key"], "lease": lease}
        self._send(send, ("put", held), "POST", "/v3/lock/lock", lock)
        unlock = {"key": b64encode(held.encode()).decode()}
        self._send(send, ("delete", held), "POST", "/v3/lock/unlock", unlock)

    def _grant(self):
        granted = self._caller.grpc("lease_grant", pb.LeaseGrantRequest(TTL=600))
        return pb.LeaseGrantResponse.FromString(granted).ID

    def _grpc(self):
        name = f"{self._prefix}grpc"
        key, put, lease = name.encode(), ("put", name), self._grant()
        for prev_kv in (False, True):  # the fast path and the service
            request = pb.PutRequest(key=key, value=b"1", prev_kv=prev_kv)
            self._call(put, "put", request)
            self._call(put, "txn", pb.TxnRequest(success=[pb.RequestOp(request_put=request)]))
            delete = pb.DeleteRangeRequest(key=key, range_end=key + b"0" if prev_kv else b"")
            self._call(("delete", name), "delete_range", delete)
            plain = f"{self._prefix}plain"
            self._call(("put", plain), "put", pb.PutRequest(key=plain.encode(), prev_kv=prev_kv))
        self._call(put, "put", pb.PutRequest(key=key, lease=lease))
        self._call(("expire", name), "lease_revoke", pb.LeaseRevokeRequest(ID=lease))

    def _locks(self):
        name, lease = f"{self._prefix}lock".encode(), self._grant()
        key = f"{name.decode()}/{lease:x}"
        put, delete = ("put", key), ("delete", key)
        self._call(put, "lock", lock_pb2.LockRequest(name=name, lease=lease))
        self._call(delete, "unlock", lock_pb2.UnlockRequest(key=key.encode()))
        won = self._call(put, "campaign", election_pb2.CampaignRequest(name=name, lease=lease))
        leader = election_pb2.CampaignResponse.FromString(won).leader
        self._call(put, "proclaim", election_pb2.ProclaimRequest(leader=leader, value=b"1"))
        self._call(delete, "resign", election_pb2.ResignRequest(leader=leader))
