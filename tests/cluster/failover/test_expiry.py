"""Key expiry during a failover."""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING

from anchor.fsm.apply.context import GRACE_MS
from tests.cluster.harness.sessions import open_session
from tests.cluster.processes import Cluster, NodeProcess
from tests.stopwatch import Stopwatch
from tests.waiting import eventually

if TYPE_CHECKING:
    from pathlib import Path

TTL_SECONDS = 4
# Includes an election.
EXPIRY_SLACK_SECONDS = 15.0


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
        leader.kill()
        killed_at = time.monotonic()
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
