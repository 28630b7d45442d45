"""Scenarios with etcd's Go client, which must succeed with both anchor and etcd."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from anchor.client import Client, Key
from tests.support.cluster.processes import Cluster, NodeProcess, running_cluster
from tests.support.cluster.programs import endpoints
from tests.support.etcd.client_programs import go_scenario
from tests.support.etcd.servers import running_etcd

pytestmark = pytest.mark.system

SCENARIOS = ("keys", "watch", "lease", "session", "elect", "transfer")


@contextmanager
def killed(cluster: Cluster, *nodes: NodeProcess) -> Iterator[None]:
    """Keep these nodes killed for the duration of the context."""
    for node in nodes:
        node.kill()
    yield
    for node in nodes:
        node.start()
    cluster.wait_until_healthy()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Yield a three-node cluster."""
    with running_cluster(tmp_path_factory.mktemp("nodes"), 3) as running:
        yield running


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Return the address of an etcd."""
    with running_etcd(tmp_path_factory.mktemp("etcd")) as stubs:
        yield stubs.address


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_scenario_succeeds_with_etcd_and_anchor(scenario: str, cluster: Cluster, etcd: str) -> None:
    with go_scenario(scenario, etcd), go_scenario(scenario, endpoints(cluster)):
        pass


def test_go_mutex_and_python_lock_exclude_each_other(cluster: Cluster) -> None:
    with Client(endpoints(cluster)) as client:
        client.put("shared", "0")
        counting = ("count", endpoints(cluster), "shared", "20")
        with go_scenario(*counting), go_scenario(*counting):
            for _ in range(20):
                with client.lock("shared") as lock:
                    put = Key("shared").put(str(int(client.get("shared") or 0) + 1))
                    assert client.txn(if_=[lock.condition], then=[put]).succeeded
        assert client.get("shared") == b"60"


def test_lock_and_watch_survive_a_failover(cluster: Cluster) -> None:
    with go_scenario("write", endpoints(cluster)) as writing:
        assert writing.stdout is not None
        written = iter(writing.stdout)
        assert "10\n" in written
        with killed(cluster, cluster.leader()):
            so_far = int(next(written))
            assert f"{so_far + 100}\n" in written


def test_require_leader_fails_watches_and_writes_without_a_leader(cluster: Cluster) -> None:
    target, *others = cluster.nodes
    with go_scenario("no-leader", f"127.0.0.1:{target.http_port}") as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "watching\n"
        with killed(cluster, *others):
            process.wait(60)
