"""Scenarios with etcd's Go client, which must succeed with both anchor and etcd."""

from __future__ import annotations

import subprocess
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from anchor.client import Client, Key
from tests.cluster.processes import running_cluster
from tests.cluster.test_client import endpoints
from tests.etcd.real import running_etcd
from tests.golang import build_program

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.cluster.processes import Cluster, NodeProcess

STORIES = ("keys", "watch", "lease", "session", "elect", "transfer")


@contextmanager
def killed(cluster: Cluster, *nodes: NodeProcess) -> Iterator[None]:
    """Keep these nodes killed for the duration of the context."""
    for node in nodes:
        node.kill()
    yield
    for node in nodes:
        node.start()
    cluster.wait_until_healthy()


@contextmanager
def told(*story: str) -> Iterator[subprocess.Popen[str]]:
    """Run a scenario of the Go program. It must exit with 0 once its stdin is closed."""
    command = [str(build_program(Path(__file__).parent / "go")), *story]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:
        try:
            yield process
            process.communicate(timeout=60)
        finally:
            process.kill()
    assert process.returncode == 0, "see the program's standard error"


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


@pytest.mark.parametrize("scenario", STORIES)
def test_scenario_succeeds_with_etcd_and_anchor(scenario: str, cluster: Cluster, etcd: str) -> None:
    with told(scenario, etcd), told(scenario, endpoints(cluster)):
        pass


def test_mutex_and_our_locks_exclude_each_other(cluster: Cluster) -> None:
    with Client(endpoints(cluster)) as client:
        client.put("shared", "0")
        counting = ("count", endpoints(cluster), "shared", "20")
        with told(*counting), told(*counting):
            for _ in range(20):
                with client.lock("shared") as lock:
                    put = Key("shared").put(str(int(client.get("shared") or 0) + 1))
                    assert client.txn(if_=[lock.condition], then=[put]).succeeded
        assert client.get("shared") == b"60"


def test_a_program_goes_on_when_the_leader_dies(cluster: Cluster) -> None:
    with told("write", endpoints(cluster)) as writing:
        assert writing.stdout is not None
        written = iter(writing.stdout)
        assert "10\n" in written
        with killed(cluster, cluster.leader()):
            so_far = int(next(written))
            assert f"{so_far + 100}\n" in written


def test_who_requires_a_leader_is_told_that_there_is_none(cluster: Cluster) -> None:
    asked, *others = cluster.nodes
    with told("no-leader", f"127.0.0.1:{asked.http_port}") as asking:
        assert asking.stdout is not None
        assert asking.stdout.readline() == "watching\n"
        with killed(cluster, *others):
            asking.wait(60)
