"""Slow requests on a node with TLS and users."""

import json

import grpc
import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.api.admin.slow.support import THRESHOLD_MS, blames, slow_apply, slow_document, start
from tests.support.cluster.processes import RESPONSE_SECONDS, Cluster, bootstrap_single_node
from tests.support.cluster.secure import make_secure, new_token, request_as
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system

VALUE = "a-value-that-must-not-appear"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    directory = tmp_path_factory.mktemp("slow")
    certificates = create_pki(directory / "pki", "node1")
    cluster = Cluster(directory, 1, f"--slow-threshold={THRESHOLD_MS}ms")
    (node,) = cluster.nodes
    make_secure(node, certificates)
    bootstrap_single_node(node)
    try:
        start(node)
        cluster.wait_until_healthy()
        assert node.request("PUT", "/kv/ready", b"")[0] == 200
        yield node
    finally:
        print(cluster.logs())
        cluster.kill_all()


def send_at_once(node, token, line):
    """Send a request in one piece on a connection that is in use, as the event loop serves it."""
    connection = node.connection(RESPONSE_SECONDS)
    connection.request("GET", "/kv/app/none", headers={"Authorization": f"Bearer {token}"})
    connection.getresponse().read()
    head = f"Host: localhost\r\nAuthorization: Bearer {token}\r\nContent-Length: {len(VALUE)}"
    connection.sock.sendall(f"{line} HTTP/1.1\r\n{head}\r\n\r\n{VALUE}".encode())
    assert connection.sock.recv(4096).startswith(b"HTTP/1.1 200")
    connection.close()


def test_requests_name_their_user_but_no_value_token_or_session(node):
    token = new_token(node, "ann", "app/")["token"]
    as_ann = {"Authorization": f"Bearer {token}"}
    session = json.loads(node.request("POST", "/sessions", b"{}", as_ann)[2])["session"]
    trusted = grpc.ssl_channel_credentials((node.directory.parent / "pki/ca.crt").read_bytes())
    with slow_apply(node), grpc.secure_channel(f"{node.host}:{node.http_port}", trusted) as channel:
        with blames(node, "apply", key="app/plain", user="ann"):
            send_at_once(node, token, "PUT /kv/app/plain")
        with blames(node, "apply", key="app/attached", user="ann"):
            send_at_once(node, token, f"PUT /kv/app/attached?session={session}")
        with blames(node, "apply", operation="POST /sessions/{session}/keepalive", user="ann"):
            assert request_as(node, token, "POST", f"/sessions/{session}/keepalive") == 200
        lease = int(session[:16], 16)
        for key, fields in (("app/grpc", {}), ("app/leased", {"lease": lease})):
            with blames(node, "apply", api="grpc", key=key, user="ann"):
                put = pb.PutRequest(key=key.encode(), value=VALUE.encode(), **fields)
                call = channel.unary_unary("/etcdserverpb.KV/Put")
                call(put.SerializeToString(), metadata=[("token", token)])
    log = node.log_path.read_text()
    assert "slow request: " in log
    for secret in (VALUE, token, node.token, session[:16], session[16:]):
        assert secret not in json.dumps(slow_document(node)) + log


def test_a_caller_sees_only_the_keys_that_it_may_read(node):
    observer = new_token(node, "observer", "app/", sees_state=True)["token"]
    with slow_apply(node):
        for target in ("/kv/app/seen", "/kv/hidden/key", "/kv?prefix=app/old/", "/kv?prefix=ap"):
            assert node.request("DELETE", target)[0] == 200
        with blames(node, "apply", key="app/last"):
            node.request("DELETE", "/kv/app/last")
    requests = [r for r in slow_document(node, observer)["requests"] if "DELETE" in r["operation"]]
    keys = [request.get("key") or request.get("prefix") for request in requests]
    assert keys == ["app/last", None, "app/old/", None, "app/seen"]


def test_the_route_needs_the_permission_to_see_the_state(node):
    assert request_as(node, new_token(node, "bob", "")["token"], "GET", "/slow") == 403
    assert request_as(node, "unknown", "GET", "/slow") == 401


@pytest.mark.parametrize("query", ["limit=0", "limit=1001", "limit=x", "threshold=1"])
def test_a_bad_parameter_is_rejected(node, query):
    status, _, body = node.request("GET", f"/slow?{query}")
    assert status == 400
    assert b"limit" in body
