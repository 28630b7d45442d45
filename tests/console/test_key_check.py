"""The Access view's list of who may use a key, against what a real node allows."""

import json
from urllib.parse import quote

import grpc
import pytest
from playwright.sync_api import expect

from anchor.etcd import etcd_pb2 as pb
from tests.console.clusters import cluster_with_tokens, post
from tests.support.cluster.processes import RESPONSE_SECONDS
from tests.support.cluster.secure import request_as
from tests.support.console.tabs import assert_fits, origin
from tests.support.security.issuers import FakeIssuer

pytestmark = pytest.mark.extended

ANONYMOUS = "Every client without credentials"
USERS = {
    "boss": {"admin": True},
    "corp/ops": {"write": [{"prefix": "app/db"}]},
    "corp:ann": {"read": [{"key": "app/größe"}]},
    "monitor": {"state": True, "compact": True},
    "reader": {"read": [{"prefix": "app/"}]},
    "single": {"read": [{"key": "app/db"}], "write": [{"key": "/w==", "encoding": "base64"}]},
    "with-roles": {"write": [{"key": "app"}]},
    "with-all": {},
    "with-root": {},
}
# The type, the key and the end of the range of each permission.
ROLES = {
    "db": [("READ", b"app/db/", b"app/db0"), ("WRITE", b"app/db", b"")],
    "other": [("READWRITE", b"other", b"othes")],
    "empty": [],
    "all": [("READ", b"\0", b"\0")],
}
MEMBERS = {"with-roles": ["db", "other", "empty"], "with-all": ["all"], "with-root": ["root"]}
KEYS = {
    **{key: key.encode() for key in ("app", "app/db", "app/db/url", "app/größe", "other/a", "z")},
    r"\xff": b"\xff",
}
SHOWN = """(rows) => rows.map(({ cells: [user, read, write] }) =>
  [user.firstChild.textContent, read.textContent === "Yes", write.textContent === "Yes"])"""


def create_users(node):
    """Return a token for each user. The issuer's user and group get a JWT."""
    issuer = FakeIssuer()
    settings = {"url": issuer.url, "audiences": ["anchor"], "keys": issuer.key_set}
    assert node.request("PUT", "/issuers/corp", json.dumps(settings).encode())[0] < 300
    tokens = {
        name: post(node, f"/users/{quote(name, safe='')}/tokens", grants)["token"]
        for name, grants in USERS.items()
    }
    return tokens | {
        "admin": node.token,
        "corp:ann": issuer.token(),
        "corp/ops": issuer.token(sub="bob", groups=["ops"]),
        "corp:eve": issuer.token(sub="eve"),
    }


def grant_roles(node, ca_file):
    """Create the roles and grant them, which only etcd's gRPC API can do."""
    trust = grpc.ssl_channel_credentials(ca_file.read_bytes())
    with grpc.secure_channel(f"{node.host}:{node.http_port}", trust) as channel:

        def call(method, request):
            stub = channel.unary_unary(f"/etcdserverpb.Auth/{method}")
            stub(request.SerializeToString(), RESPONSE_SECONDS, metadata=[("token", node.token)])

        for role, permissions in ROLES.items():
            call("RoleAdd", pb.AuthRoleAddRequest(name=role))
            for kind, key, end in permissions:
                granted = pb.Permission(permType=kind, key=key, range_end=end)
                request = pb.AuthRoleGrantPermissionRequest(name=role, perm=granted)
                call("RoleGrantPermission", request)
        for user, roles in MEMBERS.items():
            for role in roles:
                call("UserGrantRole", pb.AuthUserGrantRoleRequest(user=user, role=role))


def allowed(node, token, key):
    """Return whether the node lets this token read the key, and write it."""
    path = f"/kv/{quote(key)}"
    statuses = [
        request_as(node, token, method, path) if token else node.request(method, path)[0]
        for method in ("GET", "PUT")
    ]
    assert set(statuses) <= {200, 201, 204, 401, 403, 404}
    return [status not in {401, 403} for status in statuses]


@pytest.mark.parametrize("flags", [[], ["--secure-mode=permissive"]], ids=["strict", "permissive"])
def test_the_listed_users_are_those_that_the_node_allows(tabs, tmp_path, monkeypatch, flags):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    with cluster_with_tokens(tmp_path, 1, *flags) as cluster:
        (node,) = cluster.nodes
        tokens = {ANONYMOUS: "", **create_users(node)}
        grant_roles(node, tmp_path / "secure/ca.crt")
        # A permissive node shows no login page.
        page = tabs.blank(node, phone=True)
        page.add_init_script(f"sessionStorage.setItem('anchor.token', '{node.token}')")
        page.goto(f"{origin(node)}/ui/#/access")
        node.token = ""  # Requests are anonymous from now on, unless they name a token.
        rows = page.get_by_role("table", name="Who may read or write").locator("tbody tr")
        for spelling, key in KEYS.items():
            answers = [[name, *allowed(node, tokens[name], key)] for name in sorted(tokens)]
            expected = [[name, read, write] for name, read, write in answers if read or write]
            page.get_by_label("Key to check").fill(spelling)
            expect(rows).to_have_count(len(expected))
            assert rows.evaluate_all(SHOWN) == expected, spelling
        assert_fits(page)

        post(node, "/users/monitor", {"grant": {"read": [{"prefix": ""}]}}, tokens["admin"])
        expect(rows.filter(has_text="monitor")).to_have_text("monitorall keysYesNo")
        page.get_by_label("Key to check").fill("")
        expect(rows).to_have_count(0)
