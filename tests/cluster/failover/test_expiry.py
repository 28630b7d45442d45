"""Keys expire neither early nor much too late, with any heartbeat and during a failover."""

from __future__ import annotations

import json
import time
from collections import deque
from pathlib import Path

import pytest

from anchor.fsm.apply.context import GRACE_MS
from tests.support.cluster.processes import Cluster, NodeProcess, running_cluster
from tests.support.cluster.sessions import open_session
from tests.support.stopwatch import Stopwatch
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

TTL_SECONDS = 4
# Includes an election.
EXPIRY_SLACK_SECONDS = 15.0
RARE_HEARTBEATS = ("--heartbeat=60s", "--election-timeout=180s")


def write_all(node: NodeProcess) -> None:
    """Write keys with a TTL and keys attached to a session, in one transaction."""
    session = open_session(node, TTL_SECONDS)
    puts = [
        {"put": f"{name}/{number}", "value": "x", name: value}
        for name, value in (("ttl", f"{TTL_SECONDS}s"), ("session", session))
        for number in range(20)
    ]
    assert node.request("POST", "/txn", json.dumps({"then": puts}).encode())[0] == 200


def test_no_key_expires_early_when_the_leader_dies(tmp_path: Path) -> None:
    """The new leader grants a grace period, after which the keys expire on all members."""
    cluster = Cluster(tmp_path, 3)
    try:
        for node in cluster.nodes:
            node.start()
        cluster.wait_until_healthy()
        leader = cluster.leader()
        others = [node for node in cluster.nodes if node is not leader]
        assert others[0].request("PUT", "/kv/stays", b"x")[0] == 200

        def expired_count() -> int:
            code, _, body = others[1].request("GET", "/kv", headers={"X-Consistency": "stale"})
            assert code == 200
            return 41 - body.count(b'"key"')

        def write_quickly() -> bool:
            began = time.monotonic()
            write_all(others[0])
            return expired_count() == 0 and time.monotonic() < began + TTL_SECONDS / 4

        eventually("all keys exist with most of their TTL left", write_quickly)
        time.sleep(TTL_SECONDS - GRACE_MS / 1000)  # at most a grace period is left
        killed_at = time.monotonic()
        leader.kill()
        with Stopwatch() as stopwatch:
            eventually("some keys expire", expired_count)
            assert time.monotonic() - killed_at >= GRACE_MS / 1000
            eventually("all keys expire", lambda: expired_count() == 40)
        assert stopwatch.seconds < TTL_SECONDS + EXPIRY_SLACK_SECONDS
        leader.start()
        cluster.wait_until_caught_up()
        for node in cluster.nodes:
            assert node.request("GET", "/kv/stays")[0] == 200
            assert node.request("GET", "/kv/ttl/0")[0] == 404
    except BaseException:
        print(cluster.logs())
        raise
    finally:
        cluster.kill_all()


@pytest.mark.parametrize("flags", [(), ("--heartbeat=2s", "--election-timeout=6s")], ids=str)
def test_no_key_expires_early_whenever_in_a_tick_it_is_written(tmp_path, flags):
    """The TTL is no multiple of a tick. The writes also make the leader expire keys at once."""
    ttl_ms, deadlines = 1035, deque()
    with running_cluster(tmp_path, 1, *flags) as cluster:
        (node,) = cluster.nodes
        ends_at = time.monotonic() + 3.5
        while (now := time.monotonic()) < ends_at:
            deadlines.append(now + ttl_ms / 1000)
            assert node.request("PUT", f"/kv/{deadlines[-1]}?ttl={ttl_ms}ms", b"v")[0] == 200
            while len(deadlines) > 1 and deadlines[0] < time.monotonic() + 0.005:
                deadlines.popleft()
            if node.request("GET", f"/kv/{deadlines[0]}")[0] != 200:
                assert time.monotonic() >= deadlines[0] - 0.001  # entries have whole milliseconds


def test_rare_heartbeats_do_not_delay_an_expiry(tmp_path):
    with running_cluster(tmp_path, 1, *RARE_HEARTBEATS) as cluster, Stopwatch() as stopwatch:
        (node,) = cluster.nodes
        for _ in range(2):  # the first may be just before a heartbeat
            assert node.request("PUT", "/kv/k?ttl=1s", b"v")[0] == 200
            eventually("the key expires", lambda: node.request("GET", "/kv/k")[0] == 404)
        assert stopwatch.seconds < 2 * 4
