"""A survivor does everything that a healthy cluster does."""

import base64
import json
import time

import pytest

from anchor.backup.scheduled.listing import list_backups
from anchor.etcd import etcd_pb2 as pb
from tests.support.cluster.backups import await_archived
from tests.support.etcd.servers import Stubs
from tests.support.node.witness_pair import SHORT_TIMEOUTS, running_pair
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    """node1, which normally takes the backups, is down."""
    with running_pair(tmp_path_factory.mktemp("degraded"), *SHORT_TIMEOUTS) as running:
        running.degrade(running.nodes[0])
        yield running


@pytest.fixture
def survivor(pair):
    pair.nodes[1].write("degraded")
    yield pair.nodes[1]
    print(pair.logs())


def test_survivor_is_healthy_and_serves_every_api(survivor):
    survivor.wait_until_ready()
    assert json.loads(survivor.call("GET", "/health")[1])["health"] == "true"
    assert "alarms" not in json.loads(
        survivor.call("POST", "/v3/maintenance/alarm", {"action": 0})[1]
    )
    for consistency in ("linearizable", "lease", "stale"):
        response = survivor.request("GET", "/kv/degraded", None, {"X-Consistency": consistency})
        assert response[::2] == (200, b"degraded")
    key = base64.b64encode(b"etcd").decode()
    assert survivor.call("POST", "/v3/kv/put", {"key": key, "value": key})[0] == 200
    assert json.loads(survivor.call("POST", "/v3/kv/range", {"key": key})[1])["count"] == "1"
    with Stubs(f"{survivor.host}:{survivor.http_port}") as grpc:
        grpc.call(pb.PutRequest(key=b"grpc"))
        assert grpc.call(pb.RangeRequest(key=b"grpc")).count == 1
    assert survivor.request("GET", "/snapshot")[0] == 200


def test_survivor_expires_leases(survivor):
    lease = json.loads(survivor.call("POST", "/v3/lease/grant", {"TTL": 2})[1])["ID"]
    key = base64.b64encode(b"leased").decode()
    assert survivor.call("POST", "/v3/kv/put", {"key": key, "lease": lease})[0] == 200
    eventually("the key expires", lambda: survivor.request("GET", "/kv/leased")[0] == 404)


def test_survivor_restarts_alone_and_takes_the_backups(pair, survivor):
    location = pair.directory / "backups"
    location.mkdir()
    assert survivor.stop() == 0
    survivor.start(f"--backup-to={location}", "--backup-every=2s", "--backup-continuous")
    assert survivor.lacks(["degraded"]) == []
    cluster_id = survivor.status()["cluster_id"]
    eventually(
        "it takes a second backup",
        lambda: len(list_backups(location, cluster_id, "", time.time()).files) > 1,
    )
    survivor.write("archived")
    await_archived(survivor)
    survivor.kill()
    survivor.start()
    assert survivor.lacks(["archived"]) == []


def test_survivor_restarts_alone_at_another_address(pair, survivor):
    survivor.kill()
    survivor.move()
    survivor.start()
    survivor.write("moved")
    eventually(
        "it records the address", lambda: survivor.address in survivor.call("GET", "/members")[1]
    )
    pair.restore_redundancy()
    failed = pair.nodes[0]
    assert failed.lacks(["moved"]) == []
    pair.degrade(failed)
