"""Members that are behind the compacted log catch up by snapshot while writes continue."""

from __future__ import annotations

import os
import random
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.cluster.processes import Cluster, NodeProcess, running_cluster
from tests.support.cluster.writers import Writers, missing_keys
from tests.support.ports import free_ports
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

FLAGS = ("--snapshot-entries", "50", "--snapshot-bytes", "256KiB")
VALUE_BYTES = 64 << 10
# Together they are more than the Raft core's log cache holds.
MISSED_VALUES, MISSED_VALUE_BYTES = 160, 128 << 10
PAUSE_SECONDS = 0.1  # between the writes of a client during a snapshot transfer


def fill(cluster: Cluster, prefix: str) -> dict[str, bytes]:
    """Write enough that a member that misses it needs a snapshot."""
    rng = random.Random(prefix)
    values = {f"{prefix}/{n}": rng.randbytes(MISSED_VALUE_BYTES) for n in range(MISSED_VALUES)}
    leader = cluster.leader()
    for key, value in values.items():
        assert leader.request("PUT", f"/kv/{key}", value)[0] == 200
    for node in cluster.nodes:
        if node.process is not None:
            await_short_log(node)
    return values


def has_installed(node: NodeProcess) -> bool:
    """Return whether the node has logged a snapshot installation."""
    return "installed a snapshot from" in node.log_path.read_text()


def assert_holds(node: NodeProcess, values: dict[str, bytes]) -> None:
    """Check that the node serves these values from its local state."""
    for key, value in values.items():
        code, _, body = node.request("GET", f"/kv/{key}", headers={"X-Consistency": "stale"})
        assert (code, body) == (200, value), key


def disk_bytes(directory: Path) -> int:
    """Return a node's disk usage without the ballast, counting hard-linked files once."""
    sizes: dict[int, int] = {}
    for parent, _, names in os.walk(directory):  # ignores directories that are deleted meanwhile
        for name in names:
            with suppress(FileNotFoundError):
                if name != "ballast":
                    stat = Path(parent, name).stat()
                    sizes[stat.st_ino] = stat.st_blocks * 512
    return sum(sizes.values())


def has_no_leftovers(directory: Path) -> bool:
    """Return whether only one state and one or two snapshots remain."""
    snapshots = len(list((directory / "snapshots").glob("[0-9]*")))
    return len(list((directory / "state").iterdir())) == 1 and 1 <= snapshots <= 2


def await_short_log(node: NodeProcess) -> None:
    """Wait until the node has a snapshot and a log of at most two snapshot intervals."""

    def is_short() -> bool:
        status = node.status()
        if status is None or not status["snapshot_index"] or not status["snapshot_time"]:
            return False
        return bool(status["last_log_index"] - status["first_log_index"] < 100)

    eventually(f"the log of {node.node_id} is short", is_short)


def test_lagging_member_catches_up_by_snapshot_under_load(
    tmp_path: Path,
) -> None:
    """No acknowledged write is missing afterwards, although it is killed while catching up."""
    with running_cluster(tmp_path, 3, *FLAGS) as cluster:
        leader = cluster.leader()
        lagging = next(node for node in cluster.nodes if node is not leader)
        lagging.kill()
        values = fill(cluster, "missed")
        with Writers(cluster, 2, "meanwhile", pause_seconds=PAUSE_SECONDS) as writers:
            for _ in range(2):
                lagging.start()
                eventually("the node restarts", lagging.status)
                lagging.kill()
            lagging.start()
            eventually("a snapshot is installed", lambda: has_installed(lagging))
            eventually("the node responds", lagging.status)
            before = len(writers.acknowledged)
            eventually("writes continue", lambda: len(writers.acknowledged) > before + 20)
        cluster.wait_until_caught_up()
        assert_holds(lagging, values)
        assert missing_keys(lagging, writers.acknowledged) == []
        for node in cluster.nodes:
            await_short_log(node)
            eventually("old snapshots are deleted", lambda: has_no_leftovers(node.directory))  # noqa: B023
            assert "Traceback" not in node.log_path.read_text()
        lagging.kill()
        lagging.start()
        cluster.wait_until_caught_up()
        assert_holds(lagging, values)


def test_new_members_install_a_snapshot_and_continue_from_the_log(tmp_path: Path) -> None:
    """Two join at once. Both are promoted and have the writes from before and during the join."""
    with running_cluster(tmp_path, 1, *FLAGS) as cluster:
        values = fill(cluster, "before")
        with Writers(cluster, 2, "meanwhile", pause_seconds=PAUSE_SECONDS) as writers:
            ports = free_ports(4)
            for number in (2, 3):
                pair = (ports.pop(), ports.pop())
                peers = [cluster.nodes[0].address]
                node_id = f"node{number}"
                node = NodeProcess(node_id, pair, tmp_path / node_id, peers, *FLAGS)
                cluster.nodes.append(node)
                node.start()
            cluster.wait_until_healthy()
        cluster.wait_until_caught_up()
        for node in cluster.nodes[1:]:
            assert has_installed(node)
            assert_holds(node, values)
            assert missing_keys(node, writers.acknowledged) == []


def test_disk_usage_is_bounded_under_continuous_overwrites(tmp_path: Path) -> None:
    """A restart also has little log to replay."""
    with running_cluster(tmp_path, 1, *FLAGS, "--history-bytes", "1MiB") as cluster:
        (node,) = cluster.nodes
        value = random.Random(1).randbytes(VALUE_BYTES)
        for number in range(600):
            assert node.request("PUT", f"/kv/{number % 10}", value)[0] == 200

        await_short_log(node)
        # The state, two snapshots, a log of twice 256 KiB and RocksDB's unmerged files usually take
        # 6 times the size of the ten values. A leak would take 60 times.
        bound = 15 * 10 * VALUE_BYTES

        def is_reclaimed() -> bool:
            # An old snapshot may still be large; further writes replace it.
            assert node.request("PUT", "/kv/0", value)[0] == 200
            return disk_bytes(node.directory) < bound

        eventually("space is reclaimed", is_reclaimed)
        node.kill()
        node.start()
        status = eventually("the node restarts", node.status)
        assert status["first_log_index"] > 500
