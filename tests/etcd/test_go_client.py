"""etcd's own client for Go, as programs use it: each story ends as well here as with an etcd."""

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
    """Have them dead for a while."""
    for node in nodes:
        node.kill()
    yield
    for node in nodes:
        node.start()
    cluster.wait_until_healthy()


@contextmanager
def told(*story: str) -> Iterator[subprocess.Popen[str]]:
    """Run one, with its arguments; it has to end well, once its input has ended."""
    command = [str(build_program(Path(__file__).parent / "go")), *story]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:
        try:
            yield process
            process.communicate(timeout=60)
        finally:
            process.kill()
    assert process.returncode == 0, "it says why on standard error"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes."""
    with running_cluster(tmp_path_factory.mktemp("nodes"), 3) as running:
        yield running


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Return the address of an etcd."""
    with running_etcd(tmp_path_factory.mktemp("etcd")) as stubs:
        yield stubs.address


@pytest.mark.parametrize("story", STORIES)
def test_it_is_as_with_etcd(story: str, cluster: Cluster, etcd: str) -> None:
    """Both keep what is expected in ``go``."""
    with told(story, etcd), told(story, endpoints(cluster)):
        pass


def test_mutex_and_our_locks_exclude_each_other(cluster: Cluster) -> None:
    """All add to one number, each while it has the lock of that name."""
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
    """It keeps its lock, and its watch misses nothing."""
    with told("write", endpoints(cluster)) as writing:
        assert writing.stdout is not None
        written = iter(writing.stdout)
        assert "10\n" in written
        with killed(cluster, cluster.leader()):
            so_far = int(next(written))
            assert f"{so_far + 100}\n" in written


def test_who_requires_a_leader_is_told_that_there_is_none(cluster: Cluster) -> None:
    """A watch ends, and a write fails."""
    asked, *others = cluster.nodes
    with told("no-leader", f"127.0.0.1:{asked.http_port}") as asking:
        assert asking.stdout is not None
        assert asking.stdout.readline() == "watching\n"
        with killed(cluster, *others):
            asking.wait(60)
