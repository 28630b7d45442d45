"""A JWT with many groups has up to 16 KiB, and must pass each of a node's parsers."""

import json
import ssl

import grpc
import pytest

from anchor.client import Client, Refused
from anchor.etcd import etcd_pb2 as pb
from anchor.security.names import ADMIN_TOKEN_FILE, CA_FILE
from tests.support.cluster.processes import Cluster
from tests.support.security.issuers import FakeIssuer
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system


def token_of(size):
    token = FakeIssuer().token(groups=["ops", *(f"group-{n:06}" for n in range(size // 20))])
    assert size < len(token) < size + 500
    return token


@pytest.fixture(scope="module")
def pki(tmp_path_factory):
    directory = tmp_path_factory.mktemp("large-tokens") / "pki"
    create_pki(directory, "node1")
    return directory


@pytest.fixture(scope="module")
def node(pki):
    cluster, issuer = Cluster(pki.parent, 1, f"--secure={pki / 'node1'}"), FakeIssuer()
    (node,) = cluster.nodes
    node.tls_context = ssl.create_default_context(cafile=pki / CA_FILE)
    node.token = (pki / ADMIN_TOKEN_FILE).read_text().strip()
    with cluster:
        cluster.start()
        settings = {"url": issuer.url, "audiences": ["anchor"], "keys": issuer.key_set}
        for method, path, body in (
            ("PUT", "/issuers/corp", settings),
            ("POST", "/users/corp%2Fops", {"grant": {"read": [{"prefix": "app"}]}}),
            ("PUT", "/kv/app", "value"),
        ):
            assert node.request(method, path, json.dumps(body).encode())[0] < 300
        yield node


def read_over_grpc(node, pki, token):
    trust = grpc.ssl_channel_credentials((pki / CA_FILE).read_bytes())
    with grpc.secure_channel(f"localhost:{node.http_port}", trust) as channel:
        call = channel.unary_unary("/etcdserverpb.KV/Range")
        return call(pb.RangeRequest(key=b"app").SerializeToString(), 60, [("token", token)])


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("GET", "/kv/app", None),
        ("GET", "/kv?prefix=app", None),
        ("POST", "/v3/kv/range", b'{"key": "YXBw"}'),
        ("POST", "/v3beta/kv/range", b'{"key": "YXBw"}'),
    ],
)
def test_16_kib_work_over_http(node, method, path, body):
    headers = {"Authorization": f"Bearer {token_of(16 << 10)}"}
    status, _, content = node.request(method, path, body, headers)
    assert status == 200, content


def test_16_kib_work_over_grpc(node, pki):
    assert b"value" in read_over_grpc(node, pki, token_of(16 << 10))


def test_the_error_for_a_token_that_is_too_large_states_the_limit(node, pki):
    with (
        Client(node.url, token=token_of(18_000), ca=pki / CA_FILE) as client,
        pytest.raises(Refused, match="a token or another header may have 16 KiB"),
    ):
        client.get("app")
    with pytest.raises(grpc.RpcError, match="32 KiB including any token"):
        read_over_grpc(node, pki, token_of(33_000))
