"""One write from the command line: behind a proxy, and when its response is lost."""

import json
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from anchor.client import Client
from tests.support.cli.processes import run
from tests.support.client.fakes import FakeNode, Reply
from tests.support.cluster.processes import running_cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("writes"), 1) as cluster:
        yield cluster.leader()


def lose_the_last_response(listener, node):
    """Pass on the read and the write of one connection, and stop listening."""
    with (
        listener,
        listener.accept()[0] as client,
        socket.create_connection((node.host, node.http_port)) as server,
    ):
        server.sendall(client.recv(1 << 16))
        response = b""
        while not response.partition(b"\r\n\r\n")[2]:
            response += server.recv(1 << 16)
        client.sendall(response)
        server.sendall(client.recv(1 << 16))
        assert server.recv(1 << 16).startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize("can_retry", [True, False])
def test_a_write_whose_response_is_lost_is_applied_once(node, can_retry):
    key = f"once-{can_retry}"
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        endpoints = f"127.0.0.1:{listener.getsockname()[1]}" + f",{node.url}" * can_retry
        proxy = pool.submit(lose_the_last_response, listener, node)
        done = run(
            "put", key, "v", f"--timeout={60 if can_retry else 3}s", ANCHOR_ENDPOINTS=endpoints
        )
        proxy.result()
    assert done.stdout == b"OK\n" if can_retry else b"outcome unknown" in done.stderr
    with Client(node.url) as client:
        assert client.entry(key).version == 1


def test_short_commands_obey_the_clients_file(node, tmp_path):
    file = tmp_path / "client.toml"
    file.write_text(f'endpoints = "{node.url}"')
    variables = {"ANCHOR_CLIENT_CONFIG": str(file)}
    with FakeNode() as other:
        assert run("del", "k", ANCHOR_ENDPOINTS=other.endpoint, **variables).returncode == 2
        assert not other.methods
    assert run("put", "from-file", "v", **variables).stdout == b"OK\n"
    assert run("get", "from-file", "--endpoints", node.url).stdout == b"v"


def test_a_write_in_doubt_at_shutdown_is_reported_as_such(tmp_path):
    flags = "--request-timeout=60s", "--election-timeout=3s"
    with running_cluster(tmp_path, 2, *flags) as cluster, ThreadPoolExecutor() as pool:
        cluster.wait_until_caught_up()
        leader = cluster.leader()
        last_index = leader.status()["last_log_index"]
        next(each for each in cluster.nodes if each is not leader).pause()
        write = pool.submit(leader.request, "PUT", "/kv/k", b"v")
        eventually("the write is logged", lambda: leader.status()["last_log_index"] > last_index)
        leader.stop()
        body = write.result()[2]
    problem = json.loads(body)
    assert (problem["code"], problem["effect"]) == ("commit_unknown", "unknown")
    assert problem["detail"] == "the node is stopping; the write may have happened"


@pytest.mark.parametrize("status", [200, 302, 401, 404])
def test_a_put_with_a_token_works_behind_a_proxy_that_passes_only_keys(status):
    page = Reply(status, body=b"<html>", headers={"Content-Type": "text/html"})
    written = Reply(200, headers={"X-Applied-Index": "1", "ETag": '"1"'})
    with FakeNode(lambda seen: written if seen.target.startswith("/kv/") else page) as proxy:
        done = run("put", "k", "v", ANCHOR_ENDPOINTS=proxy.endpoint, ANCHOR_TOKEN="plain_token")  # noqa: S106 - not a secret
        assert (done.returncode, "PUT" in proxy.methods) == (0, True), done.stderr


@pytest.mark.parametrize("status", [200, 401, 404])
def test_a_client_uses_the_status_behind_a_proxy_that_blocks_whoami(status):
    page = Reply(status, body=b"<html>", headers={"Content-Type": "text/html"})
    state = Reply(200, body=b'{"node_id": "n1", "leader_id": "n1", "role": "leader"}')
    with (
        FakeNode(lambda seen: page if seen.target == "/whoami" else state) as proxy,
        Client(proxy.endpoint, token="plain_token") as client,  # noqa: S106 - not a secret
    ):
        assert [each["id"] for each in client.members()] == ["n1"]
