"""python-etcd3 and etcd3gw against a three-node cluster. ``test_python_clients.py`` runs this."""

from __future__ import annotations

import os
from collections.abc import Iterator
from hashlib import sha256
from io import BytesIO
from queue import Queue
from typing import Any

import etcd3
import etcd3gw
import pytest

from tests.support.cluster.processes import Cluster, running_cluster

os.environ.pop("PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION", None)  # the nodes must not inherit it


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Run three nodes."""
    with running_cluster(tmp_path_factory.mktemp("cluster"), 3) as running:
        yield running


@pytest.fixture
def port(cluster: Cluster) -> int:
    """Return the client port of a follower."""
    leader = cluster.leader()
    return next(node.http_port for node in cluster.nodes if node is not leader)


@pytest.fixture
def etcd(port: int) -> Iterator[etcd3.Etcd3Client]:
    """Return python-etcd3's client."""
    with etcd3.client("127.0.0.1", port, timeout=20) as client:
        yield client


@pytest.fixture
def gateway(port: int) -> etcd3gw.Etcd3Client:
    """Return etcd3gw's client."""
    return etcd3gw.client("127.0.0.1", port, timeout=20)


# --------------------------------------------------------------------------- python-etcd3


def test_keys(etcd: etcd3.Etcd3Client) -> None:
    assert etcd.get("k/a") == (None, None)
    etcd.put("k/a", "1")
    assert etcd.put("k/a", "2", prev_kv=True).prev_kv.value == b"1"
    value, metadata = etcd.get("k/a")
    assert (value, metadata.key, metadata.version) == (b"2", b"k/a", 2)
    assert metadata.create_revision < metadata.mod_revision == metadata.response_header.revision
    assert etcd.put_if_not_exists("k/b", "3")
    assert not etcd.put_if_not_exists("k/b", "4")
    assert etcd.replace("k/b", "3", "5")
    assert not etcd.replace("k/b", "3", "6")
    newest_first = etcd.get_prefix("k/", sort_order="descend", sort_target="mod")
    assert [(metadata.key, value) for value, metadata in newest_first] == [
        (b"k/b", b"5"),
        (b"k/a", b"2"),
    ]
    assert [value for value, _ in etcd.get_range("k/b", "k/c")] == [b"5"]
    assert {metadata.key for _, metadata in etcd.get_all(keys_only=True)} >= {b"k/a", b"k/b"}
    assert etcd.delete("k/a")
    assert not etcd.delete("k/a")
    assert etcd.delete_prefix("k/").deleted == 1


def test_transactions(etcd: etcd3.Etcd3Client) -> None:
    txn = etcd.transactions
    etcd.put("t/a", "1")
    _, metadata = etcd.get("t/a")
    compare = [
        txn.value("t/a") == "1",
        txn.version("t/a") == 1,
        txn.mod("t/a") < metadata.mod_revision + 1,
        txn.create("t/b") == 0,
    ]
    success = [txn.put("t/b", "2"), txn.get("t/b"), txn.delete("t/a")]
    nested = [txn.txn(compare=[], success=[txn.get("t/b")], failure=[])]
    succeeded, (_, read, _) = etcd.transaction(compare, success, nested)
    assert succeeded
    assert [value for value, _ in read] == [b"2"]
    succeeded, (inner,) = etcd.transaction(compare, success, nested)
    assert not succeeded
    assert inner.response_txn.responses[0].response_range.kvs[0].value == b"2"


def test_leases(etcd: etcd3.Etcd3Client) -> None:
    lease = etcd.lease(60)
    etcd.put("l/a", "1", lease=lease)
    assert etcd.get("l/a")[1].lease_id == lease.id
    assert [response.TTL for response in lease.refresh()] == [60]
    assert (lease.granted_ttl, list(lease.keys)) == (60, [b"l/a"])
    assert 0 < lease.remaining_ttl <= 60
    lease.revoke()
    assert etcd.get("l/a") == (None, None)
    assert lease.remaining_ttl == -1
    events, cancel = etcd.watch("l/b")
    etcd.put("l/b", "1", lease=etcd.lease(1))
    assert [type(next(events)) for _ in range(2)] == [
        etcd3.events.PutEvent,
        etcd3.events.DeleteEvent,
    ]
    cancel()


def test_watches(etcd: etcd3.Etcd3Client) -> None:
    responses: Queue[Any] = Queue()
    number = etcd.add_watch_prefix_callback("w/", responses.put, prev_kv=True)
    events, cancel = etcd.watch_prefix("w/")
    first = etcd.put("w/a", "1").header.revision
    etcd.put("w/a", "2")
    assert [next(events).value for _ in range(2)] == [b"1", b"2"]
    cancel()
    assert list(events) == []
    (one,), (two,) = responses.get(timeout=60).events, responses.get(timeout=60).events
    assert (one.value, two.value, two.prev_value) == (b"1", b"2", b"1")
    etcd.cancel_watch(number)
    again, cancel = etcd.watch("w/a", start_revision=first)
    assert [next(again).value for _ in range(2)] == [b"1", b"2"]
    cancel()
    with pytest.raises(etcd3.exceptions.WatchTimedOut):
        etcd.watch_once("w/a", timeout=0.2)
    etcd.put("w/a", "3")
    assert responses.empty()


def test_watch_from_a_compacted_revision_reports_the_compact_revision(
    etcd: etcd3.Etcd3Client,
) -> None:
    revision = etcd.put("c/a", "1").header.revision
    etcd.put("c/a", "2")
    etcd.compact(revision + 1, physical=True)
    events, _ = etcd.watch("c/a", start_revision=revision)
    with pytest.raises(etcd3.exceptions.RevisionCompactedError) as caught:
        next(events)
    assert caught.value.compacted_revision == revision + 1


def test_locks(etcd: etcd3.Etcd3Client, port: int) -> None:
    with etcd3.client("127.0.0.1", port) as other_client:
        lock, other = etcd.lock("a", ttl=30), other_client.lock("a", ttl=30)
        with lock:
            assert lock.is_acquired()
            assert lock.refresh()
            assert not other.acquire(timeout=0.2)
        assert other.acquire()
        assert not lock.is_acquired()
        assert other.release()


def test_members_and_status(etcd: etcd3.Etcd3Client, cluster: Cluster) -> None:
    members = {member.name: member.client_urls for member in etcd.members}
    assert members == {
        node.node_id: [f"http://127.0.0.1:{node.http_port}"] for node in cluster.nodes
    }
    status = etcd.status()
    assert status.leader.name == cluster.leader().node_id
    assert status.version.startswith("3.6.")
    assert list(etcd.list_alarms()) == []


def test_maintenance_methods(etcd: etcd3.Etcd3Client) -> None:
    file = BytesIO()
    etcd.snapshot(file)
    assert file.getvalue()[-32:] == sha256(file.getvalue()[:-32]).digest()
    before = etcd.hash()
    etcd.defragment()
    etcd.put("hashed", "1")
    assert etcd.hash() != before


# --------------------------------------------------------------------------- etcd3gw


def test_keys_in_json(gateway: etcd3gw.Etcd3Client) -> None:
    assert gateway.get("gk/a") == []
    assert gateway.create("gk/a", "1")
    assert not gateway.create("gk/a", "1")
    assert gateway.replace("gk/a", "1", "2")
    gateway.put("gk/b", b"\xff")
    newest_first = gateway.get_prefix("gk/", sort_order="descend", sort_target="mod")
    assert [(metadata["key"], value) for value, metadata in newest_first] == [
        (b"gk/b", b"\xff"),
        (b"gk/a", b"2"),
    ]
    assert {metadata["key"] for _, metadata in gateway.get_all()} >= {b"gk/a", b"gk/b"}
    assert gateway.delete("gk/a")
    assert not gateway.delete("gk/a")
    assert gateway.delete_prefix("gk/")


def test_leases_and_locks_in_json(gateway: etcd3gw.Etcd3Client) -> None:
    lease = gateway.lease(60)
    gateway.put("gl/a", "1", lease=lease)
    assert (lease.refresh(), lease.keys()) == (60, [b"gl/a"])
    assert 0 < lease.ttl() <= 60
    lease.revoke()
    assert (gateway.get("gl/a"), lease.ttl(), lease.refresh()) == ([], -1, -1)
    with gateway.lock("c", ttl=30) as lock:
        assert lock.is_acquired()
        assert lock.refresh() == 30
        assert not gateway.lock("c").acquire()
    assert gateway.lock("c").acquire()


def test_watches_in_json(gateway: etcd3gw.Etcd3Client) -> None:
    events, cancel = gateway.watch_prefix("gw/", prev_kv=True)
    for value in "123":
        gateway.put("gw/a", value)
    assert [next(events)["kv"]["value"] for _ in range(3)] == [b"1", b"2", b"3"]
    gateway.delete("gw/a")
    assert next(events)["type"] == "DELETE"
    cancel()
    assert list(events) == []
    with pytest.raises(etcd3gw.exceptions.WatchTimedOut):
        gateway.watch_once("gw/a", timeout=0.2)


def test_members_and_status_in_json(gateway: etcd3gw.Etcd3Client, cluster: Cluster) -> None:
    members = {member["ID"]: member["name"] for member in gateway.members()}
    assert sorted(members.values()) == ["node1", "node2", "node3"]
    assert members[gateway.status()["leader"]] == cluster.leader().node_id


# --- Both clients; last, because it kills the leader ---


def test_watches_leases_and_locks_survive_a_failover(
    etcd: etcd3.Etcd3Client, gateway: etcd3gw.Etcd3Client, cluster: Cluster
) -> None:
    locks = etcd.lock("b", ttl=60), gateway.lock("d", ttl=60)
    assert all(lock.acquire() for lock in locks)
    events, cancel = etcd.watch_prefix("n/")
    events_in_json, cancel_in_json = gateway.watch_prefix("n/")
    etcd.put("n/a", "1")
    cluster.leader().kill()
    cluster.leader()  # on a busy machine the election may outlast a request's timeout
    etcd.put("n/a", "2")
    gateway.put("n/a", "3")
    assert [value for value, _ in etcd.get_prefix("n/")] == gateway.get("n/a") == [b"3"]
    assert [next(events).value for _ in range(3)] == [b"1", b"2", b"3"]
    assert [next(events_in_json)["kv"]["value"] for _ in range(3)] == [b"1", b"2", b"3"]
    assert all(lock.refresh() and lock.is_acquired() for lock in locks)
    cancel()
    cancel_in_json()
