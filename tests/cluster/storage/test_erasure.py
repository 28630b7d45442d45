"""After ``compact --erase``, no file of any member has a deleted or overwritten value."""

from __future__ import annotations

import json
import os
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import count
from pathlib import Path

import pytest

from tests.support.cluster.erasing import SECRET, compact, places, write
from tests.support.cluster.processes import NodeProcess, placements, running_cluster
from tests.support.storage.raw_files import files_with
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

KEPT = b"current-" * 8
FLAGS = ("--request-timeout", "60s")
STALE = {"X-Consistency": "stale"}


def erase(node: NodeProcess, *flags: str) -> str:
    done = compact(node, "--erase", "--yes", *flags)
    assert done.returncode == 0, done.stderr
    assert "backups" in done.stderr
    return done.stdout


def status_of(node: NodeProcess) -> dict:
    return eventually("the node responds", node.status)


def join(leader: NodeProcess, node_id: str, nodes: list[NodeProcess]) -> NodeProcess:
    [(_, ports)] = placements(1)
    node = NodeProcess(node_id, ports, leader.directory.parent / node_id, [leader.address], *FLAGS)
    nodes.append(node)
    node.start()
    eventually("it has joined", lambda: (node.status() or {}).get("role") == "follower")
    eventually("it has the data", lambda: node.request("GET", "/kv/kept", None, STALE)[2] == KEPT)
    return node


def test_no_member_keeps_an_erased_value(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, "--snapshot-entries", "40", *FLAGS) as cluster:
        leader = cluster.leader()
        write(leader, "PUT", "kept", KEPT)
        write(leader, "PUT", "shares-a-blob-file", KEPT * 500)
        for key, value in (("small", SECRET), ("large", SECRET * 500), ("changed", SECRET)):
            write(leader, "PUT", key, value)
        for number in range(50):
            write(leader, "PUT", "filler", b"%d" % number)
        write(leader, "PUT", "last", SECRET)
        for node in cluster.nodes:
            eventually("a snapshot has it", lambda node=node: "snapshots" in places(node))
        write(leader, "PUT", "changed", b"new")
        for key in ("small", "large", "last"):  # The newest revision has a secret too.
            write(leader, "DELETE", key)

        assert compact(leader, "--yes").returncode == 0
        for node in cluster.nodes:
            assert places(node) >= {"raft.db", "state", "snapshots"}, node.node_id
        assert any(name.endswith(".blob") for name in files_with(leader.directory, SECRET))
        assert places(join(leader, "early", cluster.nodes))
        tables = list((leader.directory / "state").rglob("*.sst"))
        assert not any(SECRET in path.read_bytes() for path in tables), "grep would be enough"

        absent = next(node for node in cluster.nodes if node is not cluster.leader())
        present = [node for node in cluster.nodes if node is not absent]
        absent.stop()
        done = compact(present[-1], "--erase", "--yes")
        assert done.returncode == 1
        assert f"not erased on every member: {absent.node_id}: " in done.stderr
        assert [files_with(node.directory, SECRET) for node in present] == [set()] * 3
        assert places(absent)

        absent.start()
        cluster.wait_until_healthy()
        cluster.wait_until_caught_up()
        assert "erased on early, node1, node2 and node3" in erase(absent)
        assert [files_with(node.directory, SECRET) for node in cluster.nodes] == [set()] * 4
        late = join(cluster.leader(), "late", cluster.nodes)
        assert not places(late)
        for node in cluster.nodes:
            assert files_with(node.directory, KEPT)
            assert node.request("GET", "/kv/changed")[2] == b"new"
            assert node.request("GET", "/kv/shares-a-blob-file")[2] == KEPT * 500
        listing = late.request("GET", "/kv")[2]
        assert (b"kept" in listing, b"anchor-erase" in listing) == (True, False)


def test_later_history_stays_and_the_node_restarts(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, *FLAGS) as cluster:
        node = cluster.leader()
        write(node, "PUT", "key", SECRET)
        write(node, "DELETE", "key")
        revision = status_of(node)["revision"]
        for value in (b"first", b"second"):
            write(node, "PUT", "key", value)
        done = compact(node, "--erase")
        assert (done.returncode, "pass --yes" in done.stderr) == (2, True)
        assert node.request("GET", f"/kv/key?revision={revision - 1}")[2] == SECRET
        for body in ({}, {"index": 0}, {"index": 1, "revision": 1}, {"revision": revision + 9}):
            assert node.request("POST", "/erase", json.dumps(body).encode())[0] in {400, 409}
        for _ in range(2):
            assert f"oldest revision is {revision + 1}\n" in erase(node, "--to", str(revision))
            assert not places(node)
        node.kill()
        node.start()
        cluster.wait_until_healthy()
        assert node.request("GET", f"/kv/key?revision={revision + 1}")[2] == b"first"
        assert not places(node)


def test_a_download_delays_the_erasure_but_not_the_clients(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, *FLAGS) as cluster:
        node = cluster.leader()
        for number in range(16):  # more than the socket buffers hold
            write(node, "PUT", f"large{number}", os.urandom(1 << 20))
        write(node, "PUT", "key", SECRET)
        node.stop()  # which moves the secret into a table
        node.start()
        cluster.wait_until_healthy()
        with closing(node.connection(60)) as download:
            download.request("GET", "/snapshot")
            with closing(download.getresponse()):
                write(node, "DELETE", "key")
                done = compact(node, "--erase", "--yes", "--timeout", "2s")
                assert (done.returncode, "node1 waits for" in done.stderr) == (1, True)
                assert "state" in places(node)
                write(node, "PUT", "key", b"new")
        erase(node)
        assert not places(node)


def test_the_archive_gets_the_entries_before_they_are_erased(tmp_path: Path) -> None:
    (backups := tmp_path / "backups").mkdir()
    flags = ("--backup-to", str(backups), "--backup-continuous", *FLAGS)
    with running_cluster(tmp_path, 3, *flags) as cluster:
        leader = cluster.leader()
        write(leader, "PUT", "kept", KEPT)
        eventually("it archives", lambda: not status_of(leader)["archive"]["waiting_for"])
        write(leader, "PUT", "key", SECRET)
        write(leader, "DELETE", "key")
        revision = status_of(leader)["revision"]
        erase(leader)
        for node in cluster.nodes:
            assert places(node) <= {"restore-check"}  # A later check reads the archive.
            archive = status_of(node)["archive"]
            assert archive["revision"] >= revision
            assert (archive["failure"], archive["timeline"]) == (None, 1)


def test_the_values_of_a_large_session_are_erased_while_clients_write(tmp_path: Path) -> None:
    """Its keys are purged in the background, and are not in the record of their deletion."""
    with running_cluster(tmp_path, 1, *FLAGS) as cluster:
        node = cluster.leader()

        def call(name: str, **fields: object) -> None:
            assert node.request("POST", f"/v3/{name}", json.dumps(fields).encode())[0] == 200

        call("lease/grant", ID=7, TTL=600)
        for batch in range(30):
            keys = [b64encode(b"%d/%d" % (batch, number)).decode() for number in range(100)]
            put = {"value": b64encode(SECRET).decode(), "lease": 7}
            call("kv/txn", success=[{"request_put": {"key": key, **put}} for key in keys])
        call("lease/revoke", ID=7)
        with ThreadPoolExecutor(1) as pool:
            erasure = pool.submit(erase, node)
            while not erasure.done():
                write(node, "PUT", "busy", os.urandom(100))
            erasure.result()
        assert not places(node)


def test_a_store_that_accepts_only_deletions_is_erased(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, "--quota-bytes", str(1 << 20), *FLAGS) as cluster:
        node = cluster.leader()
        write(node, "PUT", "key", SECRET)
        assert node.request("PUT", "/kv/expiring?ttl=1", SECRET)[0] == 200
        numbers = count()

        def is_over_quota() -> bool:
            return node.request("PUT", f"/kv/{next(numbers)}", os.urandom(300_000))[0] == 507

        eventually("it is over its quota", is_over_quota)
        alarm = json.dumps({"action": "ACTIVATE", "alarm": "NOSPACE"}).encode()
        assert node.request("POST", "/v3/maintenance/alarm", alarm)[0] == 200
        eventually("it has expired", lambda: node.request("GET", "/kv/expiring")[0] == 404)
        write(node, "DELETE", "key")
        erase(node)
        assert not places(node)


def test_a_learner_erases_and_a_lost_majority_is_named(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 2, *FLAGS) as cluster:
        leader = cluster.leader()
        follower = next(node for node in cluster.nodes if node is not leader)
        write(leader, "PUT", "key", SECRET)
        write(leader, "DELETE", "key")
        [(_, ports)] = placements(1)
        learner = NodeProcess("learner", ports, tmp_path / "l", [leader.address], "--learner")
        cluster.nodes.append(learner)
        learner.start()
        eventually("it has the secret", lambda: places(learner))
        assert "erased on learner, node1 and node2" in erase(leader)
        assert not places(learner)

        follower.kill()
        eventually("it has stepped down", lambda: status_of(leader)["role"] != "leader")
        done = compact(leader, "--erase", "--yes", "--timeout", "2s")
        assert done.returncode != 0
        assert f"cannot reach {follower.node_id}: " in done.stderr
