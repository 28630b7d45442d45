"""etcd and anchor agree on empty ranges, the role root, hashed passwords and unusual names."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from typing import Any
from urllib.parse import quote

import bcrypt
import grpc
import pytest
from google.protobuf.json_format import ParseDict

from anchor.etcd.etcd_pb2 import AuthUserGetResponse
from anchor.etcd.methods import AUTH_METHODS
from tests.compatibility.responses.json_calls import Fields, b, post
from tests.support.etcd.servers import LOGIN_TIMEOUT, program, running_anchor, running_etcd

pytestmark = pytest.mark.system

PASSWORD = "pw"  # noqa: S105 - a test password
NAMES = ["system:node", "team/app", "Zoë Müller", "a%2Fb?c#d", "x" * 238]
ACCESS = {"both": "READWRITE", "reader": "READ", "writer": "WRITE"}
MANAGEMENT = {
    "auth/enable": "AuthEnable",
    "auth/user/add": "UserAdd",
    "auth/user/get": "UserGet",
    "auth/user/changepw": "UserChangePassword",
    "auth/user/grant": "UserGrantRole",
    "auth/role/add": "RoleAdd",
    "auth/role/grant": "RoleGrantPermission",
}


class Server:
    """Calls etcd or anchor as one of its users: with JSON, or with gRPC to manage users."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.tokens: dict[str, str] = {}

    def call(self, path: str, body: Fields, user: str = "root") -> tuple[int, Fields]:
        token = self.tokens.get(user)
        if path not in MANAGEMENT:
            return post(HTTPConnection(self.address, timeout=60), path, body, token)
        name = MANAGEMENT[path]
        method = f"/etcdserverpb.Auth/{name}"
        request = ParseDict(body, AUTH_METHODS[method].request_type()).SerializeToString()
        with grpc.insecure_channel(self.address) as channel:
            try:
                metadata = [("token", token)] if token else []
                response = channel.unary_unary(method)(request, timeout=60, metadata=metadata)
            except grpc.RpcError as error:
                return 400, {"code": error.code(), "message": error.details()}
        is_get = name == "UserGet"
        return 200, {"roles": [*AuthUserGetResponse.FromString(response).roles]} if is_get else {}

    def administer(self, path: str, **body: Any) -> Fields:
        status, result = self.call(f"auth/{path}", body)
        assert status == 200, result
        return result

    def log_in(self, name: str, password: str = PASSWORD) -> bool:
        status, result = self.call("auth/authenticate", {"name": name, "password": password}, "")
        if status == 200:
            self.tokens[name] = result["token"]
        return status == 200

    def add_user(self, name: str, access: str) -> None:
        """Add a user, and a role of the same name that has this access to ``app/``."""
        self.administer("user/add", name=name, password=PASSWORD)
        self.administer("role/add", name=name)
        permission = {"permType": access, "key": b("app/"), "range_end": b("app0")}
        self.administer("role/grant", name=name, perm=permission)
        self.administer("user/grant", user=name, role=name)
        assert self.log_in(name)


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Server]]:
    """Yield etcd and anchor with authentication enabled."""
    directory = tmp_path_factory.mktemp("accounts")
    with (
        running_etcd(directory / "etcd", "", "--bcrypt-cost=4") as etcd,
        running_anchor(directory / "anchor") as (anchor,),
    ):
        both = [Server(etcd.address), Server(anchor.address)]
        for server in both:
            server.administer("user/add", name="root", password=PASSWORD)
            server.administer("user/grant", user="root", role="root")
            server.administer("enable")
            assert server.log_in("root")
            for name, access in ACCESS.items():
                server.add_user(name, access)
            for key in ("a", "app/a", "app/b", "app/c", "z"):
                assert server.call("kv/put", {"key": b(key), "value": b("v")})[0] == 200
        yield both


def _without_headers(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _without_headers(each) for name, each in value.items() if name != "header"}
    return [*map(_without_headers, value)] if isinstance(value, list | tuple) else value


@pytest.mark.parametrize("user", ["root", *ACCESS])
def test_an_empty_range_needs_the_permission_for_its_start(
    servers: list[Server], user: str
) -> None:
    bounds = [("app/c", "app/a"), ("app/b", "app/b"), ("app/b", "a"), ("app/", "app/")]
    for start, end in [*bounds, ("z", "app/b"), ("z", "a"), ("app0", "app0"), ("a", "a")]:
        keys = {"key": b(start), "range_end": b(end)}
        previous = {**keys, "prev_kv": True}
        for path, body in [
            ("kv/range", keys),
            ("kv/range", {**keys, "sort_order": "DESCEND", "limit": 1}),
            ("kv/range", {**keys, "count_only": True}),
            ("kv/deleterange", keys),
            ("kv/deleterange", previous),
            ("kv/txn", {"compare": [{**keys, "target": "VERSION", "version": 0}]}),
            ("kv/txn", {"success": [{"request_range": keys}]}),
            ("kv/txn", {"success": [{"request_delete_range": keys}]}),
            ("kv/txn", {"success": [{"request_delete_range": previous}]}),
            ("watch", {"create_request": keys}),
        ]:
            theirs, ours = (_without_headers(each.call(path, body, user)) for each in servers)
            assert ours == theirs, (start, end, path, body)


def test_the_role_root_can_be_added_once_after_it_was_granted(servers: list[Server]) -> None:
    for server in servers:
        server.administer("role/add", name="root")
        server.administer("user/grant", user="root", role="root")
    theirs, ours = (each.call("auth/role/add", {"name": "root"}) for each in servers)
    assert ours == theirs
    assert ours[1]["message"] == "etcdserver: role name already exists"


def _hashed(password: str) -> str:
    return b64encode(bcrypt.hashpw(password.encode(), bcrypt.gensalt(4))).decode()


def test_a_password_is_changed_by_its_hash(servers: list[Server]) -> None:
    for server in servers:
        server.administer("user/add", name="ann", password=PASSWORD)
        server.administer("user/changepw", name="ann", hashedPassword=_hashed("new"))
        assert (server.log_in("ann"), server.log_in("ann", "new")) == (False, True)
        server.administer("user/changepw", name="ann", password=PASSWORD, hashedPassword="?")
        assert (server.log_in("ann"), server.log_in("ann", "new")) == (True, False)


def test_anchor_adds_a_user_by_a_hash_and_refuses_an_unusable_one(servers: list[Server]) -> None:
    """Etcd ignores the hash of a new user, and stores any bytes as a changed one."""
    anchor = servers[1]
    anchor.administer("user/add", name="bob", hashedPassword=_hashed(PASSWORD))
    for hashed in ("?", "é", b("plain"), "/w==", b("$2a$31$" + "." * 53)):
        for path, name in (("auth/user/changepw", "bob"), ("auth/user/add", "eve")):
            status, result = anchor.call(path, {"name": name, "hashedPassword": hashed})
            assert (status, "bcrypt" in result["message"]) == (400, True)
    assert anchor.log_in("bob")


@pytest.mark.parametrize(
    ("path", "body", "message"),
    [
        ("kv/range", {"key": b("a"), "sort_order": 3}, "etcdserver: invalid sort option"),
        ("kv/range", {"key": b("a"), "sort_target": 5}, "etcdserver: invalid sort option"),
        (
            "kv/txn",
            {"failure": [{"request_range": {"key": b("a"), "sort_target": -1}}]},
            "etcdserver: invalid sort option",
        ),
        ("maintenance/alarm", {"action": 3, "alarm": "NOSPACE"}, "unknown alarm action 3"),
        (
            "auth/role/grant",
            {"name": "both", "perm": {"permType": 3, "key": b("a")}},
            "unknown permission type 3",
        ),
    ],
)
def test_anchor_refuses_unknown_enum_values(
    servers: list[Server], path: str, body: Fields, message: str
) -> None:
    status, result = servers[1].call(path, body)
    assert (status, result["message"].partition(";")[0]) == (400, message)


def test_without_a_quota_anchor_reports_its_disk_as_the_quota(servers: list[Server]) -> None:
    status = servers[1].call("maintenance/status", {})[1]
    assert int(status["dbSizeQuota"]) > int(status["dbSize"])


@pytest.mark.parametrize("name", NAMES)
def test_unusual_names_work_on_every_api(servers: list[Server], name: str) -> None:
    for server in servers:
        server.add_user(name, "READ")
        assert server.administer("user/get", name=name) == {"roles": [name]}
        assert server.call("kv/range", {"key": b("app/a")}, name)[1]["count"] == "1"
        assert server.call("kv/range", {"key": b("a")}, name)[0] == 403
        lease = server.call("lease/grant", {"TTL": 60}, name)[1]["ID"]
        assert server.call("lease/revoke", {"ID": lease}, name)[0] == 200
        login = f"--user={name}", f"--password={PASSWORD}", "--command-timeout=60s"
        etcdctl = program("etcdctl"), f"--endpoints={server.address}", LOGIN_TIMEOUT, *login
        assert subprocess.check_output([*etcdctl, "get", "app/a"]) == b"app/a\nv\n"
    anchor = servers[1]
    with closing(HTTPConnection(anchor.address, timeout=60)) as connection:
        headers = {"Authorization": f"Bearer {anchor.tokens['root']}"}
        connection.request("GET", f"/users/{quote(name, safe='')}", headers=headers)
        assert json.load(connection.getresponse())["name"] == name
    command = sys.executable, "-m", "anchor", "user", "show", name, "--endpoints", anchor.address
    environment = {**os.environ, "ANCHOR_TOKEN": anchor.tokens["root"]}
    assert f"the role {name} may" in subprocess.check_output(command, env=environment, text=True)
