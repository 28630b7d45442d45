"""What a real node tells those who may not ask, and those whom it does not know."""

from __future__ import annotations

import json
import socket
import ssl
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPSConnection
from typing import TYPE_CHECKING, NamedTuple

import grpc
import pytest

from anchor.api.auth.permissions_json import described_rights
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.methods import AUTH_CALLS, CALLS
from anchor.security.names import NODE_FILES, USER_FILES
from tests.api.callers import TABLE, USERS, refused
from tests.cluster.processes import Cluster, NodeProcess
from tests.security.folders import made_in

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


class Place(NamedTuple):
    """A node, and what its cluster's certificates lie in."""

    node: NodeProcess
    folder: Path

    def trusting(self, certificate: str = "") -> ssl.SSLContext:
        """Know the node, and come with the certificate in this folder, if it is one."""
        context = ssl.create_default_context(cafile=self.folder / "ca.crt")
        if certificate:
            files = USER_FILES if certificate.startswith("user-") else NODE_FILES
            chain, key = (self.folder / certificate / file for file in files)
            context.load_cert_chain(chain, key)
        return context

    def reach(self, certificate: str) -> HTTPConnection:
        """Connect with it."""
        where = self.node.host, self.node.http_port
        return HTTPSConnection(*where, timeout=60, context=self.trusting(certificate))


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Place]:
    """Run one that is alone."""
    directory = tmp_path_factory.mktemp("strangers")
    folder = made_in(directory / "s", "node1", "node2", users=("reader",))
    cluster = Cluster(directory, 1, f"--secure={folder / 'node1'}")
    (node,) = cluster.nodes
    found = Place(node, folder)
    node.trust = found.trusting()
    node.token = (folder / "admin.token").read_text().strip()
    try:
        cluster.start()
        assert node.request("PUT", "/kv/app/k", b"v")[0] == 200
        yield found
    finally:
        print(cluster.logs())
        cluster.kill_all()


def new_token(node: NodeProcess, name: str) -> str:
    """Have one made for a user of this kind."""
    body = json.dumps(described_rights(USERS[name])).encode()
    status, _, answer = node.request("POST", f"/users/{name}/tokens", body)
    assert status == 201, answer
    return str(json.loads(answer)["token"])


def ask(
    connection: HTTPConnection, token: str | None, request: tuple[str, str, str, dict[str, str]]
) -> int:
    """Ask as whoever has this token; gives the status."""
    method, path, body, fields = request
    fields = {name.replace("_", "-"): value for name, value in fields.items()}
    if token is not None:
        fields["Authorization"] = f"Bearer {token}"
    connection.request(method, path, body.encode(), fields)
    answer = connection.getresponse()
    answer.read()
    return answer.status


# Who asks, and which certificate it has, in place of a token. That of a node is no client's.
KINDS: list[tuple[str | None, str]] = [
    (None, ""),
    (None, "node2"),
    ("unknown", ""),
    ("reader", "user-reader"),
    *((name, "") for name in USERS if name != "admin"),
]


@pytest.mark.parametrize(("user", "certificate"), KINDS)
def test_each_kind_of_caller_is_refused_what_it_may_not(
    place: Place, user: str | None, certificate: str
) -> None:
    """By every route, and nothing has happened."""
    node = place.node
    token = new_token(node, user) if user in USERS else user
    if certificate:
        token = None
    before = node.status()
    assert before is not None
    with closing(place.reach(certificate)) as connection:
        for method, path, body, fields, allowed in TABLE:
            if user not in allowed:
                status = ask(connection, token, (method, path, body, fields))
                assert (method, path, status) == (method, path, refused(user, path))
    after = node.status()
    assert after is not None
    assert after["digest"] == before["digest"]


HOST = "Host: localhost"
LONG = "x" * 200_000  # more than is read at once
PREFLIGHT = "Access-Control-Request-Method: PUT"
FOREIGN = "Origin: https://a.example"


def asked(line: str, *fields: str, body: str = "") -> bytes:
    """Write a request that is the last one of its connection."""
    return "\r\n".join([f"{line} HTTP/1.1", *fields, "Connection: close", "", body]).encode()


def posted(path: str, body: str = "{}") -> bytes:
    """Write one that has a body."""
    return asked(f"POST {path}", HOST, f"Content-Length: {len(body)}", body=body)


REQUESTS = {
    "no such path": (404, asked("GET /nothing", HOST)),
    "no such path, with a wrong token": (404, asked("GET /nothing", HOST, "Authorization: x")),
    "no such path, only its head": (404, asked("HEAD /nothing", HOST)),
    "no such verb": (405, asked("PATCH /status", HOST)),
    "no such verb of a key": (405, asked("PATCH /kv/app/k", HOST)),
    "options": (405, asked("OPTIONS /kv/app/k", HOST)),
    "options of all": (405, asked("OPTIONS *", HOST)),
    "a tunnel": (405, asked("CONNECT h:1", HOST)),
    "a key": (401, asked("GET /kv/app/k", HOST)),
    "a key, with what else there is": (401, asked("GET /kv/app/k", HOST, "TE: trailers")),
    "a key that is too long": (401, asked(f"GET /kv/{LONG[:9000]}", HOST)),
    "no host": (400, asked("GET /kv/app/k", "X: y")),
    "a path that is too long": (414, asked(f"GET /{LONG}", HOST)),
    "a field that is too long": (431, asked("GET /status", HOST, f"X: {LONG}")),
    "no request": (400, b"GET\r\n\r\n"),
    "no field": (400, asked("GET /livez", HOST, "x y")),
    "no length": (400, asked("PUT /kv/app/k", HOST, "Content-Length: -1")),
    "a large body": (401, asked("PUT /kv/app/k", HOST, "Content-Length: 99999999999")),
    "bad chunks": (401, asked("PUT /kv/app/k", HOST, "Transfer-Encoding: chunked", body="z\r\n")),
    "no such coding": (501, asked("PUT /kv/app/k", HOST, "Transfer-Encoding: x")),
    "an expectation": (417, asked("GET /kv/app/k", HOST, "Expect: more")),
    "a web socket": (401, asked("GET /watch", HOST, "Upgrade: websocket")),
    "another web page": (403, asked("GET /status", HOST, FOREIGN)),
    "what another web page may": (403, asked("OPTIONS /kv/app/k", HOST, FOREIGN, PREFLIGHT)),
    "whether it lives": (200, asked("GET /livez?verbose", HOST)),
    "whether it is ready": (200, asked("GET /readyz", HOST)),
    "whether it is ready, and why": (200, asked("GET /readyz?verbose", HOST)),
    "whether it is well": (200, asked("GET /health", HOST)),
    "its version": (200, asked("GET /version", HOST)),
    "no such verb of a probe": (405, posted("/livez")),
    "etcd: a key": (400, posted("/v3/kv/range")),
    "etcd: no such call": (404, posted("/v3/nothing")),
    "etcd: a call that is missing": (501, posted("/v3/maintenance/snapshot")),
    "etcd: no such verb": (405, asked("GET /v3/kv/range", HOST)),
    "etcd: changes": (200, posted("/v3/watch", '{"create_request": {"key": "YQ=="}}')),
    "etcd: members": (400, posted("/v3/cluster/member/list")),
    "etcd: whether one has to log in": (200, posted("/v3/auth/status")),
    "etcd: nobody logs in": (400, posted("/v3/auth/authenticate")),
    "etcd: somebody logs in": (400, posted("/v3/auth/authenticate", '{"name": "admin"}')),
}


def check_tells_nothing(node: NodeProcess, told: bytes) -> None:
    """See that no member, and no state of the cluster, is in an answer."""
    status = node.status()
    assert status is not None
    known = b"x-raft-", b"x-revision", b"x-applied", b"revision", b"node1", b"app/k"
    for word in (*known, str(status["cluster_id"]).encode()):
        assert word not in told.lower()


@pytest.mark.parametrize("is_first", [True, False])
@pytest.mark.parametrize("what", REQUESTS)
def test_who_is_not_known_is_told_nothing_of_the_cluster(
    place: Place, what: str, *, is_first: bool
) -> None:
    """Whatever is wrong; nor after somebody who is known, as behind a proxy."""
    node, (status, request) = place.node, REQUESTS[what]
    address = "127.0.0.1", node.http_port
    with place.trusting().wrap_socket(
        socket.create_connection(address, timeout=60), server_hostname="localhost"
    ) as client:
        if not is_first:
            token = f"Authorization: Bearer {node.token}"
            client.sendall(f"HEAD /kv/app/k HTTP/1.1\r\n{HOST}\r\n{token}\r\n\r\n".encode())
            assert b"X-Raft-Leader: node1" in client.recv(1 << 16)
        told = b""
        with suppress(ConnectionError, ssl.SSLError):  # it does not hear out who says too much
            client.sendall(request)
        with suppress(ConnectionError):
            while piece := client.recv(1 << 16):
                told += piece
    assert told.split(maxsplit=2)[1] == b"%d" % status, told
    check_tells_nothing(node, told)


def test_who_is_not_known_is_told_nothing_by_etcds_calls(place: Place) -> None:
    """Over gRPC, also of a call that is not there."""
    trust = grpc.ssl_channel_credentials((place.folder / "ca.crt").read_bytes())
    calls = {path: call for path, call in {**CALLS, **AUTH_CALLS}.items() if not call.streams}
    with grpc.secure_channel(f"localhost:{place.node.http_port}", trust) as channel:
        for path in [*calls, "/etcdserverpb.KV/Nothing"]:
            try:
                told = channel.unary_unary(path, bytes, bytes)(b"", timeout=60)
            except grpc.RpcError as error:
                told = repr((error.details(), error.trailing_metadata())).encode()
            else:
                assert path == "/etcdserverpb.Auth/AuthStatus"
                assert (
                    told
                    == pb.AuthStatusResponse(
                        header=pb.ResponseHeader(), enabled=True
                    ).SerializeToString()
                )
            check_tells_nothing(place.node, told)
