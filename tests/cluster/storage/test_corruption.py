"""Corruption stops only the affected node, and corrupt data is never served."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path

import pytest

from tests.support.cluster.processes import Cluster, NodeProcess, running_cluster
from tests.support.waiting import READY_SECONDS, eventually

pytestmark = pytest.mark.system


def has_exited(node: NodeProcess) -> bool:
    """Return whether the node's process has exited."""
    assert node.process is not None
    return node.process.poll() is not None


def flip_a_byte(path: Path, position: int) -> None:
    """Corrupt one bit of a file."""
    content = bytearray(path.read_bytes())
    content[position] ^= 0x10
    path.write_bytes(content)


def others_accept_writes(cluster: Cluster, damaged: NodeProcess) -> bool:
    """Return whether the other nodes still accept writes."""
    return all(
        node.request("PUT", "/kv/goes-on", b"x")[0] == 200
        for node in cluster.nodes
        if node is not damaged
    )


def last_line(node: NodeProcess) -> str:
    """Return the last line of the node's log."""
    return node.log_path.read_text().strip().splitlines()[-1]


def read_until_exit(node: NodeProcess) -> bool:
    """Read all keys, check the values that are served, and return whether the node exited."""
    for number in range(200):
        if has_exited(node):
            return True
        try:
            code, _, body = node.request(
                "GET", f"/kv/k{number}", headers={"X-Consistency": "stale"}
            )
        except OSError:
            return False  # not started yet, or already gone
        if code == 200:
            assert body == b"%d" % number * 100
    return has_exited(node)


def test_corrupt_table_is_never_served(tmp_path: Path) -> None:
    """The node exits with 1 after one log line that names the file."""
    with running_cluster(tmp_path, 3) as cluster:
        lines = (json.dumps({"key": f"k{n}", "value": f"{n}" * 100}) + "\n" for n in range(200))
        headers = {"Content-Type": "application/x-ndjson"}
        assert cluster.nodes[0].request("POST", "/kv", "".join(lines).encode(), headers)[0] == 200
        assert cluster.nodes[2].request("GET", "/kv/k199")[2] == b"199" * 100
        cluster.wait_until_caught_up()
        victim = cluster.nodes[2]
        assert victim.stop() == 0
        (table,) = victim.directory.glob("state/*/*.sst")
        flip_a_byte(table, table.stat().st_size // 3)
        for trigger in (has_exited, read_until_exit):  # detected by the scrubber, or by a read
            victim.start()
            eventually("the corruption is detected", partial(trigger, victim))
            assert victim.process is not None
            assert victim.process.wait(READY_SECONDS) == 1
            assert table.name in last_line(victim)
            assert "Traceback" in victim.log_path.read_text()
            assert others_accept_writes(cluster, victim)
            victim.process = None
