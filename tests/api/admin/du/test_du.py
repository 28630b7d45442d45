"""The route and the subcommand, on a real node with users."""

import base64
import json
import os
from urllib.parse import quote

import pytest

from anchor.client import Client
from anchor.security.access_policy import NO_CALLER, current_caller
from anchor.security.permissions import Permissions, prefix_range
from tests.support.api.secured_app import SecuredApp
from tests.support.api.stores import running_store
from tests.support.cli.processes import run
from tests.support.cluster.secure import new_token, running_secure_cluster
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system

REGISTRY = {
    "/registry/pods/default/web": "x" * 3000,
    "/registry/pods/default/db": "x" * 1000,
    "/registry/pods/system/dns": "x" * 500,
    "/registry/secrets/default/password": "hunter2",
    "/registry/health": "ok",
}


@pytest.fixture
def store():
    with running_store() as running:
        yield running


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    return create_pki(tmp_path_factory.mktemp("du") / "secure", "node1")


@pytest.fixture(scope="module")
def node(certificates):
    with running_secure_cluster(certificates, 1, "--quota-bytes=1GiB") as cluster:
        for key, value in REGISTRY.items():
            assert cluster.nodes[0].request("PUT", f"/kv/{key}", value.encode())[0] == 200
        yield cluster.nodes[0]


@pytest.fixture
def client(node, certificates):
    endpoint = f"https://127.0.0.1:{node.http_port}"
    with Client(endpoint, ca=certificates / "ca.crt", token=node.token, timeout=60) as connected:
        yield connected


@pytest.fixture
def du(node, certificates):
    def command(*arguments, token=node.token):
        options = f"--endpoints=https://127.0.0.1:{node.http_port}", f"--ca={certificates}/ca.crt"
        result = run("du", *arguments, *options, ANCHOR_TOKEN=token)
        assert result.returncode == 0, result.stderr
        return result

    return command


def usage(node, query="", token=None):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    status, _, body = node.request("GET", f"/du?{query}", None, headers)
    assert status == 200, body
    return json.loads(body)


def size_of(prefix):
    return sum(len(key + value) for key, value in REGISTRY.items() if key.startswith(prefix))


def test_a_separator_that_directly_follows_the_prefix_does_not_end_a_sub_prefix(node):
    registry = {"prefix": "/registry/", "keys": 5, "bytes": size_of("/")}
    assert registry in usage(node, "limit=1000")["children"]
    assert usage(node, "prefix=/registry")["children"] == [
        {"prefix": "/registry/pods/", "keys": 3, "bytes": size_of("/registry/pods/")},
        {"prefix": "/registry/secrets/", "keys": 1, "bytes": size_of("/registry/secrets/")},
        {"key": "/registry/health", "keys": 1, "bytes": size_of("/registry/health")},
    ]


def test_the_subcommand_prints_sub_prefixes_largest_keys_and_storage(du):
    text = du("/registry/", "--limit=2").stdout.decode()
    children, largest, storage = text.split("\n\n")
    assert children.splitlines() == [
        "      SIZE   SHARE  KEYS  PREFIX OR KEY",
        "   4.5 KiB   98.7%     3  /registry/pods/",
        "      41 B    0.9%     1  /registry/secrets/",
        "      18 B    0.4%     1  (1 more; see --limit)",
        "   4.5 KiB  100.0%     5  (total)",
    ]
    assert largest.splitlines()[1:] == [
        "   3.0 KiB  /registry/pods/default/web",
        "   1.0 KiB  /registry/pods/default/db",
    ]
    for words in ("STORAGE OF node1", "history", "Raft log", "snapshots", "quota of 1.0 GiB"):
        assert words in storage
    assert "hunter2" not in text


def test_json_is_the_document_of_the_route(node, du):
    printed = json.loads(du("/registry/", "--json", "--consistency=stale").stdout)
    assert printed | {"storage": 0} == usage(node, "prefix=/registry/") | {"storage": 0}


def test_a_prefix_without_keys_has_a_total_of_nothing(du):
    assert du("none/").stdout.decode().splitlines()[1].split() == ["0", "B", "-", "0", "(total)"]


def test_flat_keys_are_listed_once_and_can_be_grouped_by_another_separator(client, du):
    for key in ("flat:user:1", "flat:user:2", "flat:job:1"):
        client.put(key, "v")
    assert du("flat:").stdout.count(b"flat:user:1") == 1
    assert b"--separator" in du("flat:", "--limit=1").stderr
    grouped = json.loads(du("flat:", "--separator=:", "--json").stdout)["children"]
    assert [(each["prefix"], each["keys"]) for each in grouped] == [
        ("flat:user:", 2),
        ("flat:job:", 1),
    ]


def test_every_kind_of_record_counts_with_its_current_value(node, client):
    session = json.loads(node.request("POST", "/sessions", b'{"ttl_seconds":600}')[2])["session"]
    leased = json.dumps({"then": [{"put": "kind/leased", "value": "12", "session": session}]})
    assert node.request("POST", "/txn", leased.encode())[0] == 200
    assert node.request("PUT", "/kv/kind/ttl?ttl=600s", b"123")[0] == 200
    client.put("kind/large", os.urandom(1 << 20))
    for key in ("kind/shrunk", "kind/deleted"):
        client.put(key, bytes(100_000))
    client.put("kind/shrunk", "")
    client.delete("kind/deleted")
    found = usage(node, "prefix=kind/")
    values = {each["key"]: each["bytes"] - len(each["key"]) for each in found["largest_keys"]}
    assert values == {"kind/large": 1 << 20, "kind/leased": 2, "kind/ttl": 3, "kind/shrunk": 0}
    storage = found["storage"]
    assert storage["history_bytes"] > 200_000
    assert storage["log_bytes"] > 1 << 20
    parts = [storage[f"{name}_bytes"] for name in ("state", "log", "snapshot", "other")]
    assert storage["disk_bytes"] == sum(parts)
    assert node.request("DELETE", f"/sessions/{session}")[0] == 200
    assert usage(node, "prefix=kind/")["keys"] == 3


def test_binary_keys_are_encoded_and_never_printed_raw(node, client, du):
    client.put(b"\xfe/\xff\x1b[2J\n/key", "v")
    found = usage(node, "prefix=%FE/")
    assert (found["prefix"], found["prefix_encoding"]) == ("/i8=", "base64")
    assert base64.b64decode(found["children"][0]["prefix"]) == b"\xfe/\xff\x1b[2J\n/"
    assert found["largest_keys"][0]["key_encoding"] == "base64"
    assert rb"  \xfe/\xff\x1b[2J\n/key" in du(b"\xfe/").stdout


def test_long_keys_shorten_the_lists_and_the_rest_is_added_up(node):
    keys = [f"long/{number:03}".ljust(4096, "k") for number in range(100)]
    puts = json.dumps({"then": [{"put": key, "value": ""} for key in keys]})
    assert node.request("POST", "/txn", puts.encode())[0] == 200
    found = usage(node, "prefix=long/&limit=1000")
    assert len(found["children"]) == len(found["largest_keys"]) == 64
    assert found["other"] == {"children": 36, "keys": 36, "bytes": 36 * 4096}


def test_a_restricted_user_counts_only_what_it_may_read(node, du):
    token = new_token(node, "team", "/registry/pods/default/", "/registry/health")["token"]
    found = usage(node, "prefix=/registry/", token)
    assert [each["keys"] for each in found["children"]] == [2, 1]
    assert found["bytes"] == size_of("/registry/pods/default/") + size_of("/registry/health")
    assert (found["restricted"], found["storage"]) == (True, None)
    assert not usage(node, "prefix=/registry/pods/default/", token)["restricted"]
    hidden, missing = (usage(node, f"prefix=/registry/{n}/", token) for n in ("secrets", "none"))
    assert hidden | {"prefix": ""} == missing | {"prefix": ""}
    result = du(token=token)
    assert b"only the keys that you may read" in result.stderr
    assert not any(word in result.stdout for word in (b"secrets", b"dns", b"STORAGE"))


def test_the_permission_to_see_the_state_shows_the_storage_and_no_key(node):
    found = usage(node, "", new_token(node, "monitor", sees_state=True)["token"])
    assert (found["keys"], found["children"], found["largest_keys"]) == (0, [], [])
    assert found["storage"]["node_id"] == "node1"


def test_a_permission_that_is_revoked_during_the_scan_applies_to_it(store):
    app = SecuredApp(store)
    assert app.request("reader", "GET", "/du").json["keys"] == 1

    def revoke(_key):
        app.store.before = lambda _key: None
        app.grant("reader", Permissions((prefix_range(b"app/z"),)))

    app.store.before = revoke
    try:
        assert app.request("reader", "GET", "/du").json["keys"] == 0
    finally:
        current_caller.set(NO_CALLER)


@pytest.mark.parametrize(
    ("query", "words"),
    [
        *((f"limit={quote(text)}", "from 1 to 1000") for text in ("0", "1001", "-1", "", "²")),
        ("separator=", "separator is empty"),
        ("depth=2", "there are prefix, separator, limit"),
        pytest.param("prefix=" + "k" * 4097, "at most 4096 bytes", id="long"),
    ],
)
def test_an_invalid_parameter_is_named(node, query, words):
    status, _, body = node.request("GET", f"/du?{query}")
    assert (status, words in json.loads(body)["detail"]) == (400, True)


@pytest.mark.parametrize("flag", ["--separator=", "--limit=0"])
def test_an_invalid_flag_is_a_usage_error(flag):
    result = run("du", flag)
    assert (result.returncode, flag.partition("=")[0].encode() in result.stderr) == (2, True)
