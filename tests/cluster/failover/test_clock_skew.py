"""Session expiry does not depend on the hosts' wall clocks, even if they are skewed and jump."""

from __future__ import annotations

import random
import time
from collections.abc import Callable
from email.utils import parsedate_to_datetime
from pathlib import Path

import pytest

from tests.support.cluster.clocks import MAX_SKEW_SECONDS, HostClock
from tests.support.cluster.processes import Cluster, NodeProcess
from tests.support.cluster.sessions import open_session, sessions
from tests.support.cluster.shims import compile_shim
from tests.support.stopwatch import Stopwatch
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

# Expiry is checked twice per second, at whole seconds of the session clock.
EXPIRY_SLACK_SECONDS = 15.0


class User:
    """A client that keeps using its session, through all nodes in turn."""

    def __init__(self, nodes: list[NodeProcess], ttl_seconds: float) -> None:
        self.nodes = nodes
        self.ttl_seconds = ttl_seconds
        self._open()

    def _open(self) -> None:
        self.used_at = time.monotonic()
        self._session = open_session(self.nodes[0], self.ttl_seconds)
        self._sequence = 0

    def use(self) -> None:
        """Write in the session. It may have expired only if the machine was too slow to use it."""
        self._sequence += 1
        node = self.nodes[self._sequence % len(self.nodes)]
        headers = {"X-Session": self._session, "X-Sequence": str(self._sequence)}
        sent_at = time.monotonic()
        code, _, body = node.request("PUT", "/kv/used", b"x", headers)
        if code == 410 and time.monotonic() - self.used_at > self.ttl_seconds:
            self._open()
        else:
            assert code == 200, f"after {time.monotonic() - self.used_at:.2f} s: {body!r}"
            self.used_at = sent_at


def after(seconds: float) -> Callable[[], bool]:
    """Return a predicate that becomes true after this many seconds."""
    due = time.monotonic() + seconds
    return lambda: time.monotonic() > due


def wall_clock_of(node: NodeProcess) -> float:
    """Return a node's wall-clock time, from its ``Date`` header."""
    return parsedate_to_datetime(node.request("GET", "/status")[1]["Date"]).timestamp()


def test_sessions_expire_on_time_despite_clock_skew(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """The clocks are minutes apart and jump, during leader changes and a restart."""
    library = compile_shim("clock_jumps", tmp_path_factory.mktemp("shim"))
    rng = random.Random(1)
    cluster = Cluster(tmp_path, 3, "--snapshot-entries", "100")
    clocks = [
        HostClock(tmp_path / f"clock{number}", offset_seconds)
        for number, offset_seconds in enumerate((MAX_SKEW_SECONDS, 0, -MAX_SKEW_SECONDS))
    ]
    environments = [
        {"LD_PRELOAD": str(library), "CLOCK_OFF_BY": str(clock.path)} for clock in clocks
    ]

    def jump() -> None:
        rng.choice(clocks).set(rng.randint(-MAX_SKEW_SECONDS, MAX_SKEW_SECONDS))

    def use_until(description: str, condition: Callable[[], bool]) -> None:
        def use_and_check() -> bool:
            jump()
            user.use()
            return condition()

        eventually(description, use_and_check)

    try:
        for node, environment in zip(cluster.nodes, environments, strict=True):
            node.start(**environment)
        cluster.wait_until_healthy()
        early, now, late = (wall_clock_of(node) - time.time() for node in reversed(cluster.nodes))
        assert (
            early < -MAX_SKEW_SECONDS / 2 < now < MAX_SKEW_SECONDS / 2 < late
        )  # the skew is in effect

        by_key = {"Idempotency-Key": "once"}
        user = User(cluster.nodes, 3)
        etag = cluster.nodes[0].request("PUT", "/kv/by-key", b"x", by_key)[1]["ETag"]
        opened_at = time.monotonic()
        with Stopwatch() as stopwatch:
            open_session(cluster.nodes[1], 2)
            # Wait for all nodes: a lagging one may not have the session yet.
            use_until("the idle session expires", lambda: sessions(cluster) == [1, 1, 1])
        assert time.monotonic() - opened_at >= 2
        assert stopwatch.seconds < 2 + EXPIRY_SLACK_SECONDS

        for node in cluster.nodes:  # each node leads once, with its own clock
            cluster.leader().request("POST", "/leader", b'{"id": "%s"}' % node.node_id.encode())
            use_until("a second has passed", after(1))
        leader = cluster.leader()
        number = cluster.nodes.index(leader)
        leader.kill()
        clocks[number].set(-MAX_SKEW_SECONDS)
        leader.start(**environments[number])
        user.nodes = [node for node in cluster.nodes if node is not leader]
        use_until("the restarted node has the session", lambda: sessions(cluster) == [1, 1, 1])

        with Stopwatch() as stopwatch:
            eventually("the last session expires", lambda: 0 in sessions(cluster))
        assert time.monotonic() - user.used_at >= user.ttl_seconds
        assert stopwatch.seconds < user.ttl_seconds + EXPIRY_SLACK_SECONDS
        eventually("it has expired on all nodes", lambda: sessions(cluster) == [0, 0, 0])
        for node in cluster.nodes:
            _, headers, _ = node.request("PUT", "/kv/by-key", b"x", by_key)
            assert (headers["ETag"], headers["X-Replayed"]) == (etag, "true")
        cluster.wait_until_caught_up()
    except BaseException:
        print(cluster.logs())
        raise
    finally:
        cluster.kill_all()
