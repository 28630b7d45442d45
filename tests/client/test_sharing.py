"""Sharing one client among threads, greenlets and forked processes."""

from __future__ import annotations

import random
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from pathlib import Path

import pytest

from anchor.client import Client, CommitUnknown, PreconditionFailed
from tests.support.client.fakes import Act, FakeCluster, FakeNode, ReceivedRequest, Reply, problem

pytestmark = pytest.mark.system

ROOT = Path(__file__).resolve().parent.parent.parent


def test_each_thread_gets_its_own_responses() -> None:
    barrier = threading.Barrier(8)
    with FakeNode() as node, Client(node.endpoint) as client:

        def work(number: int) -> list[bytes | None]:
            barrier.wait()
            key = f"k{number}"
            client.put(key, key)
            return [client.get(key) for _ in range(10)]

        with ThreadPoolExecutor(8) as pool:
            for number, values in enumerate(pool.map(work, range(8))):
                assert values == [f"k{number}".encode()] * 10
        assert len({seen.connection for seen in node.all_seen}) <= 8


class Unreliable:
    """A script that drops requests and responses, expires sessions and reports no leader."""

    def __init__(self, seed: int, cluster: FakeCluster) -> None:
        self._rng = random.Random(seed)
        self._cluster = cluster
        self._lock = threading.Lock()

    def __call__(self, seen: ReceivedRequest) -> Reply | Act:
        """Choose the fault for a request."""
        with self._lock:
            chance = self._rng.random()
        if not seen.target.startswith("/kv/"):
            return Act.SERVE
        if chance < 0.01:
            self._cluster.expire_sessions()
        if chance < 0.1:
            return problem(503, "no_leader", retryable=True)
        if chance < 0.3:
            return Act.LOSE
        if chance < 0.4:
            return Act.CLOSE
        return Act.SERVE


@pytest.mark.parametrize("seed", [1, 2])
def test_concurrent_compare_and_swap_increments_are_applied_exactly_once(seed: int) -> None:
    cluster = FakeCluster()
    with (
        FakeNode(Unreliable(seed, cluster), cluster=cluster) as one,
        FakeNode(Unreliable(seed + 100, cluster), cluster=cluster, node_id="n2") as other,
        Client([one.endpoint, other.endpoint], timeout=30, sleep=lambda _: None) as client,
    ):

        def increment(number: int) -> tuple[int, int]:
            succeeded = unknown = 0
            for _ in range(15):
                try:
                    _increment(client, f"counter{number % 2}")
                    succeeded += 1
                except CommitUnknown:  # the session expired while the response was lost
                    unknown += 1
            return succeeded, unknown

        with ThreadPoolExecutor(8) as pool:
            counts = list(pool.map(increment, range(8)))
        counted = sum(int(entry.value) for entry in cluster.entries.values())
        succeeded, unknown = (sum(each) for each in zip(*counts, strict=True))
        assert succeeded <= counted <= succeeded + unknown
        assert cluster.applied == counted
        assert succeeded > 60
    for node in (one, other):
        by_session: dict[str, list[int]] = {}
        for session, number in node.sequences:
            by_session.setdefault(session, []).append(int(number))
        # A session has one write in flight, so its sequence numbers never decrease.
        assert all(a <= b for each in by_session.values() for a, b in pairwise(each))


def _increment(client: Client, key: str) -> None:
    while True:
        entry = client.entry(key)
        mod_index, count = (entry.mod_index, int(entry.value)) if entry else (0, 0)
        try:
            client.put_if(key, str(count + 1), mod_index)
        except PreconditionFailed:
            continue
        return


GREENLETS = """
import gevent, time
from tests.support.client.fakes import Act, FakeNode
from tests.support.stopwatch import Stopwatch
with FakeNode() as node, Client(node.endpoint) as client:
    def work(number):
        for _ in range(5):
            client.put(f"k{number}", str(number))
        return client.get(f"k{number}")
    greenlets = [gevent.spawn(work, number) for number in range(20)]
    gevent.joinall(greenlets, raise_error=True)
    assert [int(each.value) for each in greenlets] == list(range(20))
    assert len(node.cluster.sessions) > 1, "they waited for one another"
    ticks = []
    def tick():
        while True:
            gevent.sleep(0.01)
            ticks.append(time.monotonic())
    ticking = gevent.spawn(tick)
    node.script = lambda _: Act.DRIP_BODY
    with Stopwatch() as watch:
        try:
            client.get("k", timeout=1)
        except Unreachable:
            pass
        else:
            raise AssertionError
    assert watch.seconds < 5, "each byte gave it new time"
    assert len(ticks) > 3, "waiting held the hub"
    ticks.clear()
    node.stop()
    try:
        client.put("k", "v", timeout=1)
    except Unreachable:
        assert len(ticks) > 3, "back-off held the hub"
    else:
        raise AssertionError
    ticking.kill()
"""
PATCH = "from gevent import monkey; monkey.patch_all()\n"
IMPORT = "from anchor.client import Client, Unreachable\n"


@pytest.mark.parametrize("start", [PATCH + IMPORT, IMPORT + PATCH], ids=["before", "after"])
def test_greenlets_share_a_client(start: str) -> None:
    """The monkey-patching may happen before or after the import."""
    result = subprocess.run(
        [sys.executable, "-W", "error", "-c", start + GREENLETS],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (result.returncode, result.stderr) == (0, "")


def test_a_thread_does_not_get_a_gevent_socket_of_another_thread() -> None:
    """Threads that start before the patches, as in a preloaded Gunicorn worker, have own hubs.

    The first 16 threads fill the pool, which must still take the connections of the others.
    """
    program = (
        f"{PATCH}{IMPORT}import gevent.threadpool, sys\n"
        "client = Client(sys.argv[1])\n"
        "for _ in range(16): gevent.threadpool.ThreadPool(1).apply(client.get, ['k'])\n"
        "other = gevent.threadpool.ThreadPool(1)\n"
        "other.apply(client.get, ['k']), client.get('k')\n"
        "other.apply(client.get, ['k']), client.get('k')\n"
    )
    with FakeNode() as node:
        subprocess.run([sys.executable, "-c", program, node.endpoint], check=True, timeout=60)
        *_, first, second, third, fourth = (seen.connection for seen in node.seen)
        assert first == third != second == fourth


def test_forked_child_uses_its_own_connections_and_sessions() -> None:
    """Two processes that shared a session's sequence numbers would lose writes."""
    program = IMPORT + (
        "import os, sys\n"
        "client = Client(sys.argv[1])\n"
        "client.put('k', 'same')\n"
        "child = os.fork()\n"
        "client.put('k', 'same')\n"
        "client.close()\n"
        "if child: assert os.waitpid(child, 0)[1] == 0\n"
    )
    with FakeNode() as node:
        subprocess.run([sys.executable, "-c", program, node.endpoint], check=True, timeout=60)
        assert node.cluster.applied == 3
        assert len(node.cluster.sessions) == 2
        first, second, third = (seen.connection for seen in node.seen)
        assert second != third
        assert first in {second, third}


def test_watch_continues_in_both_parent_and_child() -> None:
    program = IMPORT + (
        "import os, sys\n"
        "watch = Client(sys.argv[1]).watch()\n"
        "assert next(watch).revision == 2\n"
        "child = os.fork()\n"
        "assert [next(watch).revision, next(watch).revision] == [3, 4]\n"
        "if child: assert os.waitpid(child, 0)[1] == 0\n"
        "watch.close()\n"
    )

    def script(seen: ReceivedRequest) -> Reply | Act:
        if not seen.target.startswith("/watch"):
            return Act.SERVE
        since = int(seen.target.partition("since=")[2] or 1)
        body = b'{"revision":%d,"type":"delete","key":"k"}\n' % (since + 1)
        return Reply(200, body, {"X-Revision": str(since)})

    with FakeNode(script) as node:
        subprocess.run([sys.executable, "-c", program, node.endpoint], check=True, timeout=60)
