"""The history names the author and the message of every write, whichever API it came through."""

from __future__ import annotations

import asyncio
import http.client
import json
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from urllib.parse import quote

import grpc
import pytest

from anchor.client import Client, Key, aio
from anchor.etcd import etcd_pb2 as pb
from anchor.settings import MAX_MESSAGE_BYTES
from tests.support.cli.processes import run
from tests.support.cluster.all_writes import AllWrites, Caller
from tests.support.cluster.processes import NodeProcess, bootstrap_single_node, running_cluster
from tests.support.cluster.secure import new_token, running_secure_cluster
from tests.support.ports import free_ports
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

LONGEST = "é" * (MAX_MESSAGE_BYTES // 2)
SECRET = "hunter2"  # noqa: S105 - of a test user


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A follower, so that authors and messages also travel to the leader."""
    with running_cluster(tmp_path_factory.mktemp("plain"), 2) as cluster:
        leader = cluster.leader()
        yield next(each for each in cluster.nodes if each is not leader)


def history(node, prefix, *fields):
    changes, after = [], ""
    while after is not None:  # a busy node ends a page early
        status, _, body = node.request("GET", f"/history?prefix={prefix}{after}")
        assert status == 200, body
        page = json.loads(body)
        changes += page["changes"]
        after = page["next"] and f"&after={page['next']}"
    assert all(change["time"] for change in changes)
    return [tuple(change[field] for field in fields) for change in changes]


def check_all_writes(node, caller, prefix, author):
    writes = AllWrites(caller, prefix)
    with caller:
        writes.run()
    assert history(node, prefix, "key", "type", "message") == writes.expected
    assert set(history(node, prefix, "author")) == {(author,)}


def test_without_authentication_the_author_is_the_address(node):
    check_all_writes(node, Caller(node, token=SECRET), "all/", "127.0.0.1")


def test_an_ipv6_client_is_named_by_its_address(tmp_path):
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("this machine has no IPv6 loopback address")
    port, http_port = free_ports(2)
    node = NodeProcess("node1", (port, http_port), tmp_path / "node1", [], host="::1")
    bootstrap_single_node(node)
    node.start()
    try:
        eventually("it leads", lambda: (node.status() or {}).get("role") == "leader")
        check_all_writes(node, Caller(node), "all/", "::1")
    finally:
        node.kill()


@pytest.mark.parametrize("mode", ["strict", "permissive"])
def test_with_authentication_the_author_is_the_user(tmp_path, mode):
    pki = create_pki(tmp_path / "pki", "node1", users=("bob",))
    with running_secure_cluster(pki, 1, f"--secure-mode={mode}") as cluster:
        (node,) = cluster.nodes
        token = eventually("ann has a token", lambda: _token_of_new_user(node, "ann"))
        if mode == "permissive":
            check_all_writes(node, Caller(node), "anonymous/", "127.0.0.1")
            check_all_writes(node, Caller(node, token=token), "ann/", "ann")
            return
        # A token takes precedence over a certificate.
        check_all_writes(node, Caller(node, pki, token=token, user="bob"), "ann/", "ann")
        new_token(node, "bob", "bob/")
        check_all_writes(node, Caller(node, pki, user="bob"), "bob/", "bob")
        with Caller(node, pki, token=node.token) as admin:
            admin.grpc("user_add", pb.AuthUserAddRequest(name="cy", password=SECRET))
            admin.grpc("user_grant_role", pb.AuthUserGrantRoleRequest(user="cy", role="root"))
            login = admin.grpc("authenticate", pb.AuthenticateRequest(name="cy", password=SECRET))
        token = pb.AuthenticateResponse.FromString(login).token
        check_all_writes(node, Caller(node, pki, token=token), "cy/", "cy")


def _token_of_new_user(node, name):
    is_ready = node.request("GET", "/users")[0] == 200
    return is_ready and new_token(node, name, f"{name}/")["token"]


def test_writes_that_share_a_log_entry_keep_their_own_authors(node):
    def write(number):
        source = f"127.0.0.{number}"
        connection = http.client.HTTPConnection(node.host, node.http_port, 60, (source, 0))
        with closing(connection):
            for count in range(20):
                headers = {"X-Message": f"{number}-{count}"}
                connection.request("PUT", f"/kv/shared/{number}-{count}", b"", headers)
                assert connection.getresponse().read() == b"OK"
        return [(f"shared/{number}-{count}", source, f"{number}-{count}") for count in range(20)]

    with ThreadPoolExecutor(8) as pool:
        expected = [change for each in pool.map(write, range(2, 10)) for change in each]
    assert sorted(history(node, "shared/", "key", "author", "message")) == sorted(expected)


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("PUT", "/kv/retry/put", b"1"),
        ("POST", "/txn", b'{"then":[{"put":"retry/txn","value":""}]}'),
    ],
)
def test_a_retry_may_have_another_address_and_message(node, method, path, body):
    for source, is_replayed in (("127.0.0.2", None), ("127.0.0.3", "true")):
        connection = http.client.HTTPConnection(node.host, node.http_port, 60, (source, 0))
        with closing(connection):
            connection.request(method, path, body, {"Idempotency-Key": path, "X-Message": source})
            response = connection.getresponse()
            assert (response.status, response.getheader("X-Replayed")) == (200, is_replayed)
    assert history(node, f"retry/{path[-3:]}", "author", "message") == [("127.0.0.2",) * 2]


def test_a_header_may_be_plain_or_percent_encoded(node):
    fields = {
        "voilà".encode(): "voilà",
        b"50% of 100%": "50% of 100%",
        b"a+b%20c": "a+b c",
        quote(LONGEST).encode(): LONGEST,
        b"": None,
    }
    for field in fields:
        for extra in ({}, {"TE": "trailers"}):  # the fast parser and Falcon
            assert node.request("PUT", "/kv/text", b"", {"X-Message": field, **extra})[0] == 200
    assert history(node, "text", "message") == [(each,) for each in fields.values() for _ in "12"]


@pytest.mark.parametrize(
    ("field", "reason"),
    [
        (quote(LONGEST) + "x", "has 1025 bytes; shorten it to at most 1024"),
        ("caf%E9", "is not valid UTF-8"),
    ],
    ids=["long", "latin-1"],
)
def test_an_invalid_message_is_rejected_and_nothing_is_written(node, field, reason):
    headers = {"X-Message": field}
    with Caller(node) as caller:
        for send in (caller.http1, caller.http2):
            for request, code in (
                (("PUT", "/kv/bad", b"1"), "bad_message"),
                (("POST", "/txn", b'{"then": [{"put": "bad", "value": ""}]}'), "bad_message"),
                (("POST", "/v3/kv/put", b'{"key": "YmFk"}'), 3),
            ):
                status, body = send(*request, headers)
                assert (status, json.loads(body)["code"]) == (400, code)
                assert f"X-Message: the message {reason}" in body.decode()
        with pytest.raises(grpc.RpcError) as raised:
            caller.grpc("put", pb.PutRequest(key=b"bad"), [("anchor-message", field)])
        assert raised.value.code() is grpc.StatusCode.INVALID_ARGUMENT
        assert f"anchor-message: the message {reason}" in raised.value.details()
        caller.grpc("range", pb.RangeRequest(key=b"bad"))  # the connection still works
    assert history(node, "bad") == []


def test_both_python_clients_send_messages(node):
    async def write(client, key, finish):
        line = json.dumps({"key": key, "value": ""}).encode()
        index = await finish(client.put(key, "1", message=LONGEST))
        index = await finish(client.put_if(key, "2", index, message="put_if"))
        await finish(client.delete_if(key, index, message="delete_if"))
        await finish(client.txn(then=[Key(key).put("3")], message="txn"))
        await finish(client.delete(key, message=" 100%41\r\n"))
        await finish(client.load(line, message="load"))
        await finish(client.delete_prefix(key, message="delete_prefix"))
        await finish(client.put(key, "4"))
        for message, error in (
            (LONGEST + "x", ValueError),
            ("\udcff", ValueError),
            (b"", TypeError),
        ):
            with pytest.raises(error, match="message"):
                await finish(client.put(key, "5", message=message))
        await finish(client.close())

    endpoint = f"{node.host}:{node.http_port}"
    asyncio.run(write(Client(endpoint), "python/sync", lambda result: asyncio.sleep(0, result)))
    asyncio.run(write(aio.Client(endpoint), "python/aio", lambda call: call))
    sent = [LONGEST, "put_if", "delete_if", "txn", " 100%41\r\n", "load", "delete_prefix", None]
    assert history(node, "python/", "message") == [(each,) for each in sent * 2]


def test_the_subcommands_send_messages(node, tmp_path):
    def anchor(*arguments, **environ):
        return run(*arguments, ANCHOR_ENDPOINTS=f"{node.host}:{node.http_port}", **environ)

    (tmp_path / "txn").write_text('{"then": [{"put": "cli/a", "value": "2"}]}')
    (tmp_path / "lines").write_text('{"key": "cli/a", "value": "3"}\n')
    for arguments in (
        ("put", "cli/a", "1", "-m", "'a' für 'b'"),
        ("-m", "del", "del", "cli/a"),
        ("txn", str(tmp_path / "txn"), "--message=txn"),
        ("del", "--prefix", "cli/", "--message", "prefix"),
        ("import", "-m", "import", str(tmp_path / "lines")),
    ):
        result = anchor(*arguments)
        assert result.returncode == 0, result.stderr
    assert anchor("edit", "cli/a", "-m", "edit", VISUAL="echo 4 >").returncode == 0
    session = json.loads(node.request("POST", "/sessions", b'{"ttl_seconds": 600}')[2])["session"]
    assert node.request("PUT", f"/kv/cli/a?session={session}", b"5")[0] == 200
    assert anchor("edit", "cli/a", "-m", "in a session", VISUAL="echo 6 >").returncode == 0
    for message, reason in ((LONGEST + "x", b"has 1025 bytes"), (b"\xff", b"not valid UTF-8")):
        result = anchor("put", "cli/a", "7", "-m", message)
        assert (result.returncode, reason in result.stderr) == (2, True)
    sent = ["'a' für 'b'", "del", "txn", "prefix", "import", "edit", None, "in a session"]
    assert history(node, "cli/", "message") == [(each,) for each in sent]
