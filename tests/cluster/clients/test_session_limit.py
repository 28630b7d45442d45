"""A client that leaks leases costs no other client a lease or a write."""

import asyncio
import http.client
import json
from contextlib import closing

import pytest

from anchor.client import Client, aio
from anchor.etcd.errors import EtcdError
from tests.support.cluster.backups import run_cli
from tests.support.cluster.processes import running_cluster
from tests.support.etcd.lock_clients import GrpcClient
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

LIMIT = 128  # with a reserve of 16, of which a client may use 2


def post_from(address, node, path, body):
    """Send a request from another loopback address, and return the status and the JSON."""
    source = address, 0
    with closing(http.client.HTTPConnection(node.host, node.http_port, 60, source)) as connection:
        connection.request("POST", path, json.dumps(body))
        response = connection.getresponse()
        return response.status, json.loads(response.read())


@pytest.fixture(scope="module")
def full(tmp_path_factory):
    """Yield a node whose leases this address has used up, and another client's idle ones."""
    directory = tmp_path_factory.mktemp("limit")
    with running_cluster(directory, 1, f"--max-sessions={LIMIT}") as cluster:
        (node,) = cluster.nodes
        lease = post_from("127.0.0.2", node, "/v3/lease/grant", {"TTL": 600})[1]["ID"]
        session = post_from("127.0.0.3", node, "/sessions", {"ttl_seconds": 600})[1]["session"]
        with closing(GrpcClient(f"{node.host}:{node.http_port}")) as leaking:
            for number in range(LIMIT - 2):
                leaking.call("put", key=b"leak/%d" % number, lease=leaking.lease())
            with pytest.raises(EtcdError, match="too many requests"):
                leaking.lease()
        yield node, lease, session


def test_idle_leases_and_sessions_without_keys_stay(full):
    node, lease, session = full
    status, problem = post_from("127.0.0.1", node, "/sessions", {})
    assert (status, problem["code"], problem["limit"]) == (503, "overloaded", "sessions")
    assert int(post_from("127.0.0.2", node, "/v3/lease/timetolive", {"ID": lease})[1]["TTL"]) > 0
    assert post_from("127.0.0.3", node, f"/sessions/{session}/keepalive", {})[0] == 200


def test_a_client_that_holds_little_uses_the_reserve(full):
    paths = "/sessions", {}, "/v3/lease/grant", {"TTL": 600}
    statuses = [post_from("127.0.0.4", full[0], *each)[0] for each in (paths[:2], paths[2:]) * 2]
    assert statuses == [201, 200, 503, 429]


def test_the_clients_and_the_command_line_write_without_a_session(full):
    node = full[0]

    async def put():
        async with aio.Client(node.url) as client:
            await client.put("k", "async")

    with Client(node.url) as client:
        client.put("k", "sync")
        asyncio.run(put())
        done = run_cli("put", "k", "cli", "--endpoints", node.url)
        assert done.returncode == 0, done.stderr
        entry = client.entry("k")
    assert (entry.value, entry.version) == (b"cli", 3)


def test_the_largest_holder_is_reported(full):
    node = full[0]
    metric = f'anchor_limit_largest_holder{{client="127.0.0.1",limit="sessions"}} {LIMIT - 2}'
    assert metric in node.request("GET", "/metrics")[2].decode()
    text = f"127.0.0.1 holds {LIMIT - 2} of them"
    assert text in node.request("GET", "/doctor")[2].decode()
    eventually("the log names it", lambda: text in node.log_path.read_text())
