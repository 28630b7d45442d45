"""With auth enabled, etcd and anchor return the same errors for unauthorized JSON requests."""

from __future__ import annotations

import json
import ssl
from collections.abc import Callable, Iterator
from http.client import HTTPConnection

import pytest

from tests.compatibility.responses.json_calls import Fields, b, post
from tests.support.cluster.processes import Cluster
from tests.support.etcd.servers import running_etcd
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system

PASSWORD = "pw"  # noqa: S105 - a test password
# The user "sender" may write the prefix app/ and read nothing.
USERS: list[tuple[str, Fields]] = [
    ("user/add", {"name": "root", "password": PASSWORD}),
    ("user/grant", {"user": "root", "role": "root"}),
    ("user/add", {"name": "sender", "password": PASSWORD}),
    ("role/add", {"name": "app"}),
    (
        "role/grant",
        {"name": "app", "perm": {"permType": "WRITE", "key": b("app/"), "range_end": b("app0")}},
    ),
    ("user/grant", {"user": "sender", "role": "app"}),
    ("enable", {}),
]
PUT = {"key": b("app/k"), "value": b("v")}
COMPARE = {"key": b("app/k"), "target": "VERSION", "version": 0}
DENIED: list[tuple[str, Fields]] = [
    ("kv/range", {"key": b("app/k")}),
    ("kv/range", {"key": b("app/"), "range_end": b("app0")}),
    ("kv/put", {"key": b("other"), "value": b("v")}),
    ("kv/put", {**PUT, "prev_kv": True}),
    ("kv/deleterange", {"key": b("app/"), "range_end": b("other")}),
    ("kv/deleterange", {"key": b("app/k"), "prev_kv": True}),
    ("kv/txn", {"compare": [COMPARE], "success": [{"request_put": PUT}]}),
    ("kv/txn", {"success": [{"request_range": {"key": b("app/k")}}]}),
    ("watch", {"create_request": {"key": b("app/k")}}),
]


@pytest.fixture(scope="module")
def both(
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[list[tuple[Callable[[], HTTPConnection], str]]]:
    """Yield a connection factory and the sender's token, for etcd and for anchor."""
    directory = tmp_path_factory.mktemp("both")
    credentials = create_pki(directory / "s", "node1")
    cluster = Cluster(directory, 1, f"--secure={credentials / 'node1'}")
    (node,) = cluster.nodes
    node.tls_context = ssl.create_default_context(cafile=credentials / "ca.crt")
    node.token = (credentials / "admin.token").read_text().strip()
    with running_etcd(directory / "etcd") as etcd:

        def connect_to_etcd() -> HTTPConnection:
            return HTTPConnection(etcd.address, timeout=60)

        for path, body in USERS:
            assert post(connect_to_etcd(), f"auth/{path}", body, None)[0] == 200
        login = {"name": "sender", "password": PASSWORD}
        theirs = post(connect_to_etcd(), "auth/authenticate", login, None)[1]["token"]
        try:
            cluster.start()
            grants = json.dumps({"write": [{"prefix": "app/"}]}).encode()
            ours = json.loads(node.request("POST", "/users/sender/tokens", grants)[2])["token"]
            yield [(connect_to_etcd, theirs), (lambda: node.connection(10.0), ours)]
        finally:
            print(cluster.logs())
            cluster.kill_all()


@pytest.mark.parametrize("caller", ["nobody", "unknown", "sender"])
def test_missing_wrong_and_insufficient_tokens_get_etcds_errors(
    both: list[tuple[Callable[[], HTTPConnection], str]], caller: str
) -> None:
    for path, body in DENIED:
        theirs, ours = (
            post(connect(), path, body, {"nobody": None, "unknown": "wrong.7"}.get(caller, token))
            for connect, token in both
        )
        assert (path, body, ours) == (path, body, theirs)
        assert ours[0] >= 400 or ours[1]["result"]["canceled"]


def test_permitted_writes_and_unknown_paths_match_etcd(
    both: list[tuple[Callable[[], HTTPConnection], str]],
) -> None:
    for path, body in (("kv/put", PUT), ("kv/txn", {"success": [{"request_put": PUT}]})):
        assert [post(connect(), path, body, token)[0] for connect, token in both] == [200, 200]
    theirs, ours = (post(connect(), "nothing", {}, None) for connect, _ in both)
    assert ours == theirs
