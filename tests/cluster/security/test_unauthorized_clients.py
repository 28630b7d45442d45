"""What a real node reveals to unauthorized and unauthenticated clients."""

from __future__ import annotations

import json
import socket
import ssl
from collections.abc import Iterator
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import NamedTuple

import grpc
import pytest

from anchor.api.auth.permissions_json import describe_permissions
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.health_pb2 import HealthCheckResponse
from anchor.etcd.methods import AUTH_METHODS, METHODS
from anchor.security.names import NODE_FILES, USER_FILES
from tests.support.api.secured_app import TABLE, USERS, denial_status
from tests.support.cluster.processes import Cluster, NodeProcess
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system


class SecureNode(NamedTuple):
    """A secure node and the directory with its cluster's certificates."""

    node: NodeProcess
    certificates: Path

    def tls_context(self, certificate: str = "") -> ssl.SSLContext:
        """Return a context that trusts the CA and presents the named certificate, if any."""
        context = ssl.create_default_context(cafile=self.certificates / "ca.crt")
        if certificate:
            files = USER_FILES if certificate.startswith("user-") else NODE_FILES
            chain, key = (self.certificates / certificate / file for file in files)
            context.load_cert_chain(chain, key)
        return context

    def connect(self, certificate: str) -> HTTPConnection:
        """Return a connection that presents the named certificate."""
        where = self.node.host, self.node.http_port
        return HTTPSConnection(*where, timeout=60, context=self.tls_context(certificate))


@pytest.fixture(scope="module")
def secure_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecureNode]:
    """Run a secure single-node cluster."""
    directory = tmp_path_factory.mktemp("unauthorized")
    certificates = create_pki(directory / "s", "node1", "node2", users=("reader",))
    cluster = Cluster(directory, 1, f"--secure={certificates / 'node1'}")
    (node,) = cluster.nodes
    secure = SecureNode(node, certificates)
    node.tls_context = secure.tls_context()
    node.token = (certificates / "admin.token").read_text().strip()
    try:
        cluster.start()
        assert node.request("PUT", "/kv/app/k", b"v")[0] == 200
        yield secure
    finally:
        print(cluster.logs())
        cluster.kill_all()


def new_token(node: NodeProcess, name: str) -> str:
    """Create a token for one of the predefined users."""
    body = json.dumps(describe_permissions(USERS[name])).encode()
    status, _, response = node.request("POST", f"/users/{name}/tokens", body)
    assert status == 201, response
    return str(json.loads(response)["token"])


def request_as(
    connection: HTTPConnection, token: str | None, request: tuple[str, str, str, dict[str, str]]
) -> int:
    """Send a request with this token and return the status."""
    method, path, body, fields = request
    fields = {name.replace("_", "-"): value for name, value in fields.items()}
    if token is not None:
        fields["Authorization"] = f"Bearer {token}"
    connection.request(method, path, body.encode(), fields)
    response = connection.getresponse()
    response.read()
    return response.status


# Each caller's user, and the certificate that it presents instead of a token. A node's certificate
# does not authenticate a client.
KINDS: list[tuple[str | None, str]] = [
    (None, ""),
    (None, "node2"),
    ("unknown", ""),
    ("reader", "user-reader"),
    *((name, "") for name in USERS if name != "admin"),
]


@pytest.mark.parametrize(("user", "certificate"), KINDS)
def test_each_kind_of_caller_is_denied_on_every_forbidden_route(
    secure_node: SecureNode, user: str | None, certificate: str
) -> None:
    """The state must not change either."""
    node = secure_node.node
    token = new_token(node, user) if user in USERS else user
    if certificate:
        token = None
    before = node.status()
    assert before is not None
    with closing(secure_node.connect(certificate)) as connection:
        for method, path, body, fields, allowed in TABLE:
            if user not in allowed:
                status = request_as(connection, token, (method, path, body, fields))
                assert (method, path, status) == (method, path, denial_status(user, path))
    after = node.status()
    assert after is not None
    assert after["digest"] == before["digest"]


HOST = "Host: localhost"
LONG = "x" * 200_000  # more than one socket read
PREFLIGHT = "Access-Control-Request-Method: PUT"
FOREIGN = "Origin: https://a.example"


def encode_request(line: str, *fields: str, body: str = "") -> bytes:
    """Encode a request with ``Connection: close``."""
    return "\r\n".join([f"{line} HTTP/1.1", *fields, "Connection: close", "", body]).encode()


def encode_post(path: str, body: str = "{}") -> bytes:
    """Encode a POST request with a body."""
    return encode_request(f"POST {path}", HOST, f"Content-Length: {len(body)}", body=body)


REQUESTS = {
    "no such path": (404, encode_request("GET /nothing", HOST)),
    "no such path, with a wrong token": (
        404,
        encode_request("GET /nothing", HOST, "Authorization: x"),
    ),
    "no such path, only its head": (404, encode_request("HEAD /nothing", HOST)),
    "no such method": (405, encode_request("PATCH /status", HOST)),
    "no such method of a key": (405, encode_request("PATCH /kv/app/k", HOST)),
    "options": (405, encode_request("OPTIONS /kv/app/k", HOST)),
    "options of all": (405, encode_request("OPTIONS *", HOST)),
    "a tunnel": (405, encode_request("CONNECT h:1", HOST)),
    "a key": (401, encode_request("GET /kv/app/k", HOST)),
    "a key, with an unusual header": (401, encode_request("GET /kv/app/k", HOST, "TE: trailers")),
    "a key that is too long": (401, encode_request(f"GET /kv/{LONG[:9000]}", HOST)),
    "no host": (400, encode_request("GET /kv/app/k", "X: y")),
    "a path that is too long": (414, encode_request(f"GET /{LONG}", HOST)),
    "a field that is too long": (431, encode_request("GET /status", HOST, f"X: {LONG}")),
    "no request": (400, b"GET\r\n\r\n"),
    "no field": (400, encode_request("GET /livez", HOST, "x y")),
    "no length": (400, encode_request("PUT /kv/app/k", HOST, "Content-Length: -1")),
    "a large body": (401, encode_request("PUT /kv/app/k", HOST, "Content-Length: 99999999999")),
    "bad chunks": (
        401,
        encode_request("PUT /kv/app/k", HOST, "Transfer-Encoding: chunked", body="z\r\n"),
    ),
    "no such coding": (501, encode_request("PUT /kv/app/k", HOST, "Transfer-Encoding: x")),
    "an expectation": (417, encode_request("GET /kv/app/k", HOST, "Expect: more")),
    "a web socket": (401, encode_request("GET /watch", HOST, "Upgrade: websocket")),
    "another web page": (403, encode_request("GET /status", HOST, FOREIGN)),
    "a CORS preflight": (
        403,
        encode_request("OPTIONS /kv/app/k", HOST, FOREIGN, PREFLIGHT),
    ),
    "liveness": (200, encode_request("GET /livez?verbose", HOST)),
    "readiness": (200, encode_request("GET /readyz", HOST)),
    "verbose readiness": (200, encode_request("GET /readyz?verbose", HOST)),
    "health": (200, encode_request("GET /health", HOST)),
    "version": (200, encode_request("GET /version", HOST)),
    "no such method of a probe": (405, encode_post("/livez")),
    "etcd: a key": (400, encode_post("/v3/kv/range")),
    "etcd: no such call": (404, encode_post("/v3/nothing")),
    "etcd: an unimplemented call": (501, encode_post("/v3/maintenance/downgrade")),
    "etcd: the v2 API": (501, encode_post("/v2/keys/a")),
    "etcd: snapshot": (400, encode_post("/v3/maintenance/snapshot")),
    "etcd: no such method": (405, encode_request("GET /v3/kv/range", HOST)),
    "etcd: watch": (200, encode_post("/v3/watch", '{"create_request": {"key": "YQ=="}}')),
    "etcd: members": (400, encode_post("/v3/cluster/member/list")),
    "etcd: auth status": (200, encode_post("/v3/auth/status")),
    "etcd: login without a name": (400, encode_post("/v3/auth/authenticate")),
    "etcd: login without a password": (
        400,
        encode_post("/v3/auth/authenticate", '{"name": "admin"}'),
    ),
}


def check_reveals_nothing(node: NodeProcess, response: bytes) -> None:
    """Check that a response reveals no member and no cluster state."""
    status = node.status()
    assert status is not None
    secrets = b"x-raft-", b"x-revision", b"x-applied", b"revision", b"node1", b"app/k"
    for secret in (*secrets, str(status["cluster_id"]).encode()):
        assert secret not in response.lower()


@pytest.mark.parametrize("is_first", [True, False])
@pytest.mark.parametrize("case", REQUESTS)
def test_unauthenticated_client_learns_nothing_about_the_cluster(
    secure_node: SecureNode, case: str, *, is_first: bool
) -> None:
    """This holds for any error, also after an authenticated request on the same connection."""
    node, (status, request) = secure_node.node, REQUESTS[case]
    address = "127.0.0.1", node.http_port
    with secure_node.tls_context().wrap_socket(
        socket.create_connection(address, timeout=60), server_hostname="localhost"
    ) as client:
        if not is_first:
            token = f"Authorization: Bearer {node.token}"
            # The event loop serves the first; the connection's greenlet serves the second.
            for target in ("/kv/app/k", "/kv/app/k?wait=1ms"):
                client.sendall(f"HEAD {target} HTTP/1.1\r\n{HOST}\r\n{token}\r\n\r\n".encode())
                assert b"X-Raft-Leader: node1" in client.recv(1 << 16)
        response = b""
        # the node may close before it has read an oversized request
        with suppress(ConnectionError, ssl.SSLError):
            client.sendall(request)
        with suppress(ConnectionError):
            while chunk := client.recv(1 << 16):
                response += chunk
    assert response.split(maxsplit=2)[1] == b"%d" % status, response
    check_reveals_nothing(node, response)


def test_unauthenticated_grpc_client_learns_nothing(secure_node: SecureNode) -> None:
    credentials = grpc.ssl_channel_credentials((secure_node.certificates / "ca.crt").read_bytes())
    calls = {
        path: call for path, call in {**METHODS, **AUTH_METHODS}.items() if not call.is_streaming
    }
    public = {
        "/etcdserverpb.Auth/AuthStatus": pb.AuthStatusResponse(header={}, enabled=True),
        "/grpc.health.v1.Health/Check": HealthCheckResponse(status="SERVING"),
    }
    with grpc.secure_channel(f"localhost:{secure_node.node.http_port}", credentials) as channel:
        for path in [*calls, "/etcdserverpb.KV/Nothing"]:
            try:
                response = channel.unary_unary(path, bytes, bytes)(b"", timeout=60)
            except grpc.RpcError as error:
                response = repr((error.details(), error.trailing_metadata())).encode()
            else:
                assert response == public[path].SerializeToString()
            check_reveals_nothing(secure_node.node, response)
