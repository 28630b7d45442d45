"""Watches on a cluster whose leaders are killed."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial
from itertools import count
from pathlib import Path

import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.support.cluster.processes import Cluster, NodeProcess, running_cluster
from tests.support.etcd.servers import Stubs, program
from tests.support.etcd.uniform_clients import EtcdClient
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@contextmanager
def etcdctl_watch(cluster: Cluster, log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Watch the prefix ``k/`` with all nodes as endpoints."""
    endpoints = ",".join(f"{node.host}:{node.http_port}" for node in cluster.nodes)
    command = [program("etcdctl"), "--endpoints", endpoints, "watch", "--prefix", "k/"]
    with (
        log.open("wb") as output,
        subprocess.Popen(command, stdout=output, stderr=output) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


def printed_keys(log: Path) -> list[int]:
    """Return the numbers of the keys that etcdctl has printed."""
    return [int(line[2:]) for line in log.read_text().splitlines() if line.startswith("k/")]


def test_watch_survives_two_failovers_and_ends_without_a_leader(tmp_path: Path) -> None:
    log = tmp_path / "log"
    written: list[int] = []
    numbers = count()

    def put(node: NodeProcess) -> bool:
        number = next(numbers)
        if node.request("PUT", f"/kv/k/{number}", b"v")[0] != 200:
            return False  # the outcome is unknown
        written.append(number)
        return True

    with running_cluster(tmp_path, 3) as cluster, etcdctl_watch(cluster, log) as watch:
        eventually("it watches", lambda: put(cluster.nodes[0]) and printed_keys(log))
        for _ in range(2):
            leader = cluster.leader()
            leader.kill()
            survivor = next(node for node in cluster.nodes if node is not leader)
            for _ in range(10):
                eventually("writes go on", partial(put, survivor))
            leader.start()
            cluster.wait_until_healthy()
        eventually("all keys are printed", lambda: printed_keys(log)[-1:] == written[-1:])
        found = printed_keys(log)
        assert found == sorted(set(found))
        assert {number for number in written if number >= found[0]} <= set(found)
        for node in cluster.nodes[:2]:
            node.kill()
        eventually("it gives up", lambda: watch.poll() is not None)
        assert "etcdserver: no leader" in log.read_text()


def test_progress_follows_the_events_across_a_leader_change(tmp_path: Path) -> None:
    """Also for a periodic notification, which would take five minutes without the flag."""
    with running_cluster(tmp_path, 3, "--watch-progress-interval", "200ms") as cluster:
        leader = cluster.leader()
        follower = next(node for node in cluster.nodes if node is not leader)
        with (
            Stubs(f"{follower.host}:{follower.http_port}") as stubs,
            closing(EtcdClient(stubs._channel)) as watch,
        ):
            watch.create(b"k", prev_kv=True, progress_notify=True)
            assert watch.read().created
            version = newest = 0

            def read_until_progress(watch_id: int, revision: int = 0) -> None:
                nonlocal version, newest
                while True:
                    response = watch.read()
                    assert not response.canceled
                    for event in response.events:
                        assert event.kv.version == version + 1
                        assert event.kv.mod_revision > newest
                        version, newest = event.kv.version, event.kv.mod_revision
                    assert response.header.revision >= newest
                    newest = response.header.revision
                    if response.events:
                        continue
                    if response.watch_id == watch_id and newest >= revision:
                        return
                    if response.watch_id == 0:  # A request is ignored while the watch catches up.
                        watch.request_progress()

            def write_and_request_progress() -> bool:
                written = [follower.request("PUT", f"/kv/{key}", b"v")[0] for key in ("k", "other")]
                watch.request_progress()
                read_until_progress(-1)
                return written == [200, 200]

            for step in range(20):
                if step == 10:
                    leader.kill()
                eventually("writes go on", write_and_request_progress)
                found = stubs.call(pb.RangeRequest(key=b"k"))
                watch.request_progress()
                read_until_progress(-1, found.header.revision)
                assert (version, newest) == (found.kvs[0].version, found.header.revision)
            read_until_progress(0)
