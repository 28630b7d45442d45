"""Replays the requests of real JSON gateway clients against a node.

The sequences come from Patroni's ``dcs/etcd3.py`` and lua-resty-etcd's ``v3.lua`` (APISIX).
``tests/compatibility/clients/python_clients.py`` covers etcd3gw.
"""

from __future__ import annotations

import json
import socket
import ssl
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection, IncompleteRead
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import grpc
import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.support.cluster.processes import Cluster, running_cluster
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system

type Fields = dict[str, Any]
type Post = Callable[..., Fields]


def b(text: str) -> str:
    """Encode text as base64."""
    return b64encode(text.encode()).decode()


def prefix_end(prefix: str) -> str:
    """Return the ``range_end`` for a prefix."""
    return b(prefix[:-1] + chr(ord(prefix[-1]) + 1))


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """Run a node."""
    with running_cluster(tmp_path_factory.mktemp("node"), 1) as cluster:
        yield cluster.nodes[0].http_port


@pytest.fixture
def connection(port: int) -> Iterator[HTTPConnection]:
    """Yield a keep-alive connection, as these clients use."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connected:
        yield connected


@pytest.fixture
def post(connection: HTTPConnection) -> Post:
    """Return a function that posts JSON and parses the body as one object."""

    def request(path: str, fields: object = None, status: int = 200) -> Fields:
        body = None if fields is None else json.dumps(fields)
        connection.request("POST", path, body, {"Content-Type": "application/json"})
        response = connection.getresponse()
        text = response.read()
        assert response.status == status, text
        found: Fields = json.loads(text)
        return found

    return request


@contextmanager
def open_watch(port: int, **create: object) -> Iterator[Callable[[], Fields]]:
    """Open a watch, and yield a function that reads one response from one HTTP chunk."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("POST", "/v3/watch", json.dumps({"create_request": create}))
        with connection.getresponse() as response:
            assert response.status == 200

            def read() -> Fields:
                found: Fields = json.loads(response.read1())
                return found

            yield read


def test_patroni(port: int, connection: HTTPConnection, post: Post) -> None:
    """Elect a leader, renew its lease, watch it, and resign."""
    connection.request("GET", "/version")
    version = json.loads(connection.getresponse().read())
    assert tuple(map(int, version["etcdserver"].split("."))) >= (3, 4)
    assert tuple(map(int, version["etcdcluster"].split("."))) >= (3, 4)
    (member,) = post("/v3/cluster/member/list", {})["members"]
    assert [urlsplit(url).port for url in member["clientURLs"]] == [port]

    lease = post("/v3/lease/grant", {"TTL": 30})["ID"]
    leader = {"key": b("/service/db/leader"), "value": b("pg1"), "lease": lease}
    create = {"target": "CREATE", "create_revision": "0", "key": leader["key"]}
    elect = {"compare": [create], "success": [{"request_put": leader}]}
    assert post("/v3/kv/txn", elect)["succeeded"]
    assert "succeeded" not in post("/v3/kv/txn", elect)

    below = {"key": b("/service/db/"), "range_end": prefix_end("/service/db/")}
    listed = post("/v3/kv/range", {**below, "serializable": True})
    (found,) = listed["kvs"]
    assert (found["value"], found["lease"]) == (b("pg1"), lease)
    revision = listed["header"]["revision"]
    with open_watch(port, **below, start_revision=revision, filters=[]) as read:
        assert read()["result"]["created"]
        assert read()["result"]["events"][0]["kv"] == found
        assert post("/v3/lease/keepalive", {"ID": lease})["result"]["TTL"] == "30"
        compare = {"target": "MOD", "mod_revision": found["mod_revision"], "key": leader["key"]}
        leave = {"request_delete_range": {"key": leader["key"]}}
        assert post("/v3/kv/txn", {"compare": [compare], "success": [leave]})["succeeded"]
        (event,) = read()["result"]["events"]
        assert (event["type"], event["kv"]["key"]) == ("DELETE", leader["key"])
        assert int(event["kv"]["mod_revision"]) > int(revision)
    assert "TTL" not in post("/v3/lease/keepalive", {"ID": "4711"})["result"]
    late = {**leader, "lease": "4711"}
    error = post("/v3/kv/put", late, status=404)
    assert (error["error"], error["code"]) == ("etcdserver: requested lease not found", 5)


def test_patroni_can_interrupt_its_watch(connection: HTTPConnection) -> None:
    """After an election it shuts the socket down. Without one it never reads the store again."""
    connection.request("POST", "/v3/watch", json.dumps({"create_request": {"key": b("k")}}))
    with connection.getresponse() as response:
        assert json.loads(response.read1())["result"]["created"]
        connection.sock.shutdown(socket.SHUT_RDWR)
        with pytest.raises(IncompleteRead):
            response.read()


def test_patroni_with_a_password(post: Post) -> None:
    """Patroni continues without authentication after exactly this error."""
    error = post("/v3/auth/authenticate", {"name": "pg", "password": "x"}, status=400)
    assert (error["error"], error["code"]) == ("etcdserver: authentication is not enabled", 9)


def test_patroni_with_tls_and_auth(tmp_path: Path) -> None:
    """It logs in with an API token, uses the advertised URLs, and logs in again."""
    directory = create_pki(tmp_path / "s", "node1")
    cluster = Cluster(tmp_path, 1, f"--secure={directory / 'node1'}")
    (node,) = cluster.nodes
    node.tls_context = ssl.create_default_context(cafile=directory / "ca.crt")
    node.token = (directory / "admin.token").read_text().strip()

    def request(path: str, fields: object, token: str = "") -> tuple[int, Fields]:
        headers = {"Authorization": token}
        status, _, body = node.request("POST", path, json.dumps(fields).encode(), headers)
        return status, json.loads(body)

    try:
        cluster.start()
        grants = [{"prefix": "/service/"}]
        permissions = json.dumps({"read": grants, "write": grants}).encode()
        password = json.loads(node.request("POST", "/users/pg/tokens", permissions)[2])["token"]
        login = "/v3/auth/authenticate", {"name": "pg", "password": password}
        token = request(*login)[1]["token"]
        (member,) = request("/v3/cluster/member/list", {}, token)[1]["members"]
        assert member["clientURLs"] == [f"https://127.0.0.1:{node.http_port}"]
        lease = request("/v3/lease/grant", {"TTL": 30}, token)[1]["ID"]
        leader = {"key": b("/service/db/leader"), "value": b("pg1"), "lease": lease}
        assert request("/v3/kv/put", leader, token)[0] == 200
        # Patroni logs in again when it finds this text in either place.
        status, error = request("/v3/kv/put", leader, "old.7")
        assert (status, error["error"]) == (401, "etcdserver: invalid auth token")
        status, error = request("/v3/lease/keepalive", {"ID": lease}, "old.7")
        assert (status, error["error"]["message"]) == (401, "etcdserver: invalid auth token")
        assert request(*login)[1]["token"] == token
    finally:
        print(cluster.logs())
        cluster.kill_all()


def test_tokens_are_ignored_without_auth(port: int, connection: HTTPConnection) -> None:
    """A client may still have a token from a cluster with auth."""
    connection.request("POST", "/v3/kv/range", '{"key": "YQ=="}', {"Authorization": "old.7"})
    response = connection.getresponse()
    assert (response.status, "error" in json.loads(response.read())) == (200, False)
    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
        request = channel.unary_unary(
            "/etcdserverpb.KV/Range", pb.RangeRequest.SerializeToString, pb.RangeResponse.FromString
        )
        old = (("token", "old.7"), ("authorization", "Bearer old.7"))
        assert request(pb.RangeRequest(key=b"a"), metadata=old, timeout=60).header.revision


def test_apisix(port: int, post: Post) -> None:
    """Read all routes, watch them from the next revision, and write with camelCase fields."""
    directory = {"key": b("/apisix/routes/"), "range_end": prefix_end("/apisix/routes/")}
    empty = post("/v3/kv/range", directory)
    assert "kvs" not in empty
    start = int(empty["header"]["revision"]) + 1
    with open_watch(port, **directory, start_revision=start, progress_notify=True) as read:
        created = read()["result"]
        assert created["created"]
        assert "events" not in created
        route = {"key": b("/apisix/routes/1"), "value": b('{"uri":"/a"}')}
        create = {"target": "CREATE", "key": route["key"], "createRevision": 0}
        if_absent = {"compare": [create], "success": [{"requestPut": route}]}
        assert post("/v3/kv/txn", if_absent)["succeeded"]
        result = read()["result"]
        assert int(result["header"]["revision"]) >= start
        assert result["events"][0]["kv"]["value"] == route["value"]
    lease = post("/v3/lease/grant", {"TTL": 60, "ID": 0})["ID"]
    post("/v3/kv/put", {**route, "lease": lease, "prev_kv": True})
    held = post("/v3/kv/lease/timetolive", {"ID": lease, "keys": True})
    assert [b64decode(key) for key in held["keys"]] == [b"/apisix/routes/1"]
    assert lease in [each["ID"] for each in post("/v3/lease/leases")["leases"]]
    post("/v3/kv/lease/revoke", {"ID": lease})
    assert "deleted" not in post("/v3/kv/deleterange", directory)
