"""Every member of an idle cluster returns the disk space of deleted data."""

from __future__ import annotations

import json
import os
from contextlib import suppress
from pathlib import Path

import pytest

from anchor.node.diskspace.reclaim import MIN_GAIN_BYTES
from tests.support.cluster.processes import NodeProcess, running_cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

VALUES = 20
VALUE_BYTES = 1 << 20


def disk_bytes(node: NodeProcess) -> int:
    """Return what ``du`` reports for the data directory, without the ballast."""
    blocks = {}
    for parent, _, names in os.walk(node.directory):
        for name in set(names) - {"ballast"}:
            with suppress(FileNotFoundError):
                status = (node.directory / parent / name).stat()
                blocks[status.st_ino] = status.st_blocks
    return 512 * sum(blocks.values())


def test_the_space_of_deleted_and_expired_keys_returns(tmp_path: Path) -> None:
    """A member that was down meanwhile catches up, although the leader removed its snapshots."""
    flags = ("--snapshot-entries", "20", "--request-timeout", "60s")
    with running_cluster(tmp_path, 3, *flags) as cluster:
        leader = cluster.leader()
        follower, absent = (node for node in cluster.nodes if node is not leader)
        assert absent.stop() == 0
        for key in range(VALUES):
            path = f"/kv/{key}?ttl=1s" if key % 2 else f"/kv/{key}"
            assert leader.request("PUT", path, os.urandom(VALUE_BYTES), timeout=60)[0] == 200
        for key in range(0, VALUES, 2):
            assert leader.request("DELETE", f"/kv/{key}", timeout=60)[0] == 200
        eventually("the keys expire", lambda: leader.request("GET", f"/kv/{VALUES - 1}")[0] == 404)
        assert leader.request("PUT", "/kv/kept", b"value", timeout=60)[0] == 200
        assert min(disk_bytes(leader), disk_bytes(follower)) > VALUES * VALUE_BYTES
        status = leader.status()
        assert status is not None
        body = json.dumps({"revision": status["revision"]}).encode()
        assert leader.request("POST", "/compact", body, timeout=60)[0] == 200
        eventually(
            "the space returns",
            lambda: max(disk_bytes(leader), disk_bytes(follower)) < MIN_GAIN_BYTES,
            60,
        )
        absent.start()
        cluster.wait_until_caught_up()
        assert absent.request("GET", "/kv/kept", headers={"X-Consistency": "stale"})[2] == b"value"
