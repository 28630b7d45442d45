"""Two real nodes, both needed for a quorum, on a link with low bandwidth and high latency."""

from __future__ import annotations

import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from tests.support.cluster.processes import Cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

BYTES_PER_SECOND = 200_000
DELAY_SECONDS = 0.05
LARGE = bytes(4 * BYTES_PER_SECOND)  # takes four election timeouts


@contextmanager
def slow_link_to(port: int) -> Iterator[int]:
    """Start a throttling relay process and yield its port."""
    arguments = [str(port), str(BYTES_PER_SECOND), str(DELAY_SECONDS)]
    with subprocess.Popen(
        [sys.executable, "-m", "tests.transport.relay", *arguments],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as relay:
        assert relay.stdout is not None
        try:
            yield int(relay.stdout.readline())
        finally:
            relay.kill()


@pytest.fixture(scope="module")
def far_apart(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Yield two nodes. The second has twice the election timeout of the first."""
    cluster = Cluster(tmp_path_factory.mktemp("far-apart"), 2, "--request-timeout", "60s")
    far = cluster.nodes[1]
    with slow_link_to(far.port) as port:
        far._flags += ("--advertise", f"127.0.0.1:{port}", "--election-timeout", "2s")
        try:
            cluster.start()
            yield cluster
        finally:
            print(cluster.logs())  # shown if something failed
            cluster.kill_all()


def test_large_value_commits_over_a_slow_link(far_apart: Cluster) -> None:
    """It succeeds at the first attempt, without an election or a reconnect."""
    near, far = far_apart.nodes
    before = near.status()
    assert before is not None
    assert near.request("PUT", "/kv/large", LARGE, timeout=60)[0] == 200
    # The value can delay the commit notice of an earlier entry for so long that the follower counts
    # as stalled. It then rejects reads until it has applied an entry.
    eventually("the follower serves reads", lambda: far.request("GET", "/kv/other")[0] == 404)
    assert far.request("GET", "/kv/large", timeout=60)[2] == LARGE
    after = near.status()
    assert after is not None
    assert (after["role"], after["term"]) == ("leader", before["term"])
    assert "lost node2" not in near.log_path.read_text()


def test_writes_are_pipelined(far_apart: Cluster) -> None:
    """Several entries are in the leader's log before the first one is committed."""
    near = far_apart.nodes[0]
    stopped = threading.Event()

    def write(key: str) -> None:
        while not stopped.is_set():
            assert near.request("PUT", f"/kv/{key}", b"v", timeout=60)[0] == 200

    def in_flight() -> int:
        status = near.status()
        assert status is not None
        return int(status["last_log_index"]) - int(status["commit_index"])

    # One entry may be internal: a new cluster writes a few of those.
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, f"small{number}") for number in range(4)]
        try:
            eventually("several entries are in flight", lambda: in_flight() > 2)
        finally:
            stopped.set()
        for writer in writers:
            writer.result()


def test_nodes_warn_about_different_election_timeouts(far_apart: Cluster) -> None:
    """Each names the flag and both values, in its events and in its log."""
    near, far = far_apart.nodes
    for node, theirs in ((near, "2s on node2 and 1s"), (far, "1s on node1 and 2s")):
        advice = f"the --election-timeout is {theirs} here: set the same value on all members"
        eventually(advice, lambda: advice.encode() in node.request("GET", "/events")[2])  # noqa: B023
        assert advice in node.log_path.read_text()
