"""What a full disk does to the history, with real processes on small file systems."""

from __future__ import annotations

import random
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest

from anchor.node.diskspace.history_trim import POLL_SECONDS
from tests.support.cluster.processes import Cluster, NodeProcess
from tests.support.cluster.small_disk import MIB, small_disk, status_of
from tests.support.diagnostics.fixing import wait_for
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@contextmanager
def on_own_disks(cluster: Cluster) -> Iterator[list[NodeProcess]]:
    """Start each node on a disk of its own, and yield the nodes with the leader first."""
    with ExitStack() as stack:
        for node in cluster.nodes:
            stack.enter_context(small_disk(node.directory, 3072))
        stack.callback(cluster.kill_all)
        cluster.start()
        leader = cluster.leader()
        yield sorted(cluster.nodes, key=lambda node: node is not leader)


def leave_free(node: NodeProcess, free_mib: int) -> None:
    """Shrink the node's disk, because a file that fills it would take gigabytes of memory."""
    size_bytes = shutil.disk_usage(node.directory).used + free_mib * MIB
    subprocess.run(["mount", "-o", f"remount,size={size_bytes}", node.directory], check=True)


def make_full(node: NodeProcess) -> None:
    def is_full() -> bool:
        leave_free(node, 25)  # This also takes the space that the node has freed meanwhile.
        return bool(status_of(node)["disk"]["full"])

    eventually("the disk is full", is_full)


def put(node: NodeProcess, key: str = "k") -> bool:
    return node.request("PUT", f"/kv/{key}", random.randbytes(MIB // 4))[0] == 200


@pytest.mark.long
def test_overwrites_do_not_fill_the_tight_disks_of_most_followers(tmp_path: Path) -> None:
    with on_own_disks(Cluster(tmp_path, 3)) as (leader, *followers):
        for node in followers:
            leave_free(node, 220)
        started_at = time.monotonic()
        for number in range(500):
            # A fast machine would fill the disks between two checks, so write 16 MiB per check.
            time.sleep(max(0, started_at + number * POLL_SECONDS / 64 - time.monotonic()))
            assert put(leader), number
        wait_for(leader, "history", "warn", "disk space")


def test_one_full_disk_costs_no_history(tmp_path: Path) -> None:
    """Its node is first the leader, and then a follower."""
    cluster = Cluster(tmp_path, 3)
    with on_own_disks(cluster) as (tight, other, _):
        assert all(put(other) for _ in range(120))
        make_full(tight)
        eventually("another node leads", lambda: cluster.leader() is not tight)
        eventually("the others accept writes", partial(put, other))
        time.sleep(3 * POLL_SECONDS)  # No event shows that a node has decided against trimming.
        assert other.request("GET", "/kv/k?revision=2")[0] == 200

        make_full(other)
        eventually("a second full disk does", lambda: status_of(other)["oldest_revision"] > 2)


def test_many_keys_can_be_deleted_from_a_large_disk_that_is_full(tmp_path: Path) -> None:
    with on_own_disks(Cluster(tmp_path, 1)) as (node,):
        assert all(put(node, str(number)) for number in range(360))
        make_full(node)
        for number in range(360):
            assert node.request("DELETE", f"/kv/{number}")[0] == 200, number
        eventually("the space is freed", partial(put, node), 120)
        wait_for(node, "history", "warn", "disk space")
