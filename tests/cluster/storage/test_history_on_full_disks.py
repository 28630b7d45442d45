"""What a full disk does to the history, with real processes on small file systems."""

from __future__ import annotations

import random
from contextlib import ExitStack
from typing import TYPE_CHECKING

from tests.cluster.harness.small_disk import MIB, fill, small_disk, status_of
from tests.cluster.processes import Cluster, NodeProcess
from tests.diagnostics.doctor.fixing import wait_for
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from pathlib import Path


def put(node: NodeProcess, value: bytes) -> bool:
    return node.request("PUT", "/kv/k", value)[0] == 200


def test_a_full_disk_spares_a_small_history_and_reports_trimming_a_large_one(
    tmp_path: Path,
) -> None:
    cluster = Cluster(tmp_path, 3)
    small, other, _ = cluster.nodes
    with small_disk(small.directory, 256), ExitStack() as stack:
        stack.callback(cluster.kill_all)
        cluster.start()
        assert all(put(other, b"%d" % number) for number in range(50))
        filler = fill(small, 24 * MIB)
        eventually("the disk is full", lambda: status_of(small)["disk"]["full"])
        eventually("another node leads", lambda: cluster.leader() is not small)
        for _ in range(2):  # The response to the first entry reports the full disk.
            eventually("the others accept writes", lambda: put(other, b"v"))
            cluster.wait_until_caught_up()
        assert other.request("GET", "/kv/k?revision=2")[::2] == (200, b"0")
        filler.unlink()
        eventually("the node recovers", lambda: put(small, b"v"))

        assert all(put(other, random.randbytes(MIB // 2)) for _ in range(50))
        cluster.wait_until_caught_up()
        filler = fill(small, 24 * MIB)
        eventually("the node warns", lambda: "history early" in small.log_path.read_text())
        filler.unlink()
        eventually("the node recovers", lambda: put(small, b"v"))
        revision = status_of(other)["revision"]
        assert other.request("GET", f"/kv/k?revision={revision - 20}")[0] == 200
        wait_for(other, "history", "warn", f"{small.node_id} compacted the history early")
