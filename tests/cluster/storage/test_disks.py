"""Full disks, failing disks and quotas, with real processes on small real file systems."""

from __future__ import annotations

import json
import os
import random
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import pytest

from anchor.conventions.numeric_id import numeric_id
from anchor.storage.disk_space import BALLAST_FILE, MINIMUM_BYTES
from tests.cluster.crash import FLAGS, CrashCampaign
from tests.support.cluster.processes import Cluster, NodeProcess, running_cluster
from tests.support.cluster.shims import compile_shim
from tests.support.cluster.small_disk import MIB, fill, mounted, small_disk, status_of
from tests.support.waiting import READY_SECONDS, eventually

pytestmark = pytest.mark.system


def outcome_of(node: NodeProcess, method: str, path: str, **headers: str) -> tuple[int, str]:
    """Send a request and return its status and error code."""
    status, _, body = node.request(method, path, b"v" if method == "PUT" else None, headers)
    return status, json.loads(body)["code"] if status >= 400 else ""


def is_deleted(node: NodeProcess, key: str) -> bool:
    """Delete a key and return whether that succeeded."""
    return outcome_of(node, "DELETE", key) == (200, "")


def test_leader_with_a_full_disk_transfers_leadership_and_recovers(
    tmp_path: Path,
) -> None:
    """It returns 507 for writes, serves stale reads, still votes, and recovers automatically."""
    cluster = Cluster(tmp_path, 3)
    with ExitStack() as disks:
        for node in cluster.nodes:
            disks.enter_context(small_disk(node.directory, 160))
        disks.callback(cluster.kill_all)
        cluster.start()
        full = cluster.leader()
        assert outcome_of(full, "PUT", "/kv/k") == (200, "")
        cluster.wait_until_caught_up()
        eventually("all nodes have a ballast file", lambda: all(map(has_ballast, cluster.nodes)))
        filler = fill(full)
        eventually("the full node transfers leadership", lambda: has_transferred_leadership(full))
        eventually("the node sees that no space is left", lambda: is_out_of_space(full))
        code, headers, body = full.request("PUT", "/kv/k", b"v")
        problem = json.loads(body)
        assert (code, problem["code"], problem["retryable"]) == (507, "disk_full", True)
        assert headers["Content-Type"] == "application/problem+json"
        other = cluster.leader()
        assert outcome_of(other, "PUT", "/kv/k2") == (200, "")
        assert outcome_of(full, "GET", "/kv/k", **{"X-Consistency": "stale"}) == (200, "")
        # It cannot store k2, so it returns an error instead of a stale result.
        assert outcome_of(full, "GET", "/kv/k2") == (503, "overloaded")
        assert outcome_of(full, "GET", "/watch?key=k2&since=1") == (503, "overloaded")
        assert (alarms_of(full), alarms_of(other)) == ({numeric_id(full.node_id)}, set())
        # A new leader needs its vote.
        other.kill()
        third = next(node for node in cluster.nodes if node not in {full, other})
        eventually("the third node is elected", lambda: status_of(third)["role"] == "leader")
        eventually("the full node follows", lambda: status_of(full)["leader_id"] == third.node_id)
        other.start()
        filler.unlink()
        cluster.wait_until_healthy()
        cluster.wait_until_caught_up()
        eventually("writes succeed again", lambda: outcome_of(full, "PUT", "/kv/k3") == (200, ""))
        assert outcome_of(full, "GET", "/kv/k2") == (200, "")
        assert not alarms_of(full)
        # A leader with space rejects writes if no quorum has any, and its alarms name the cause.
        leader = cluster.leader()
        followers = [node for node in cluster.nodes if node is not leader]
        for node in followers:
            fill(node)
        expected = {numeric_id(node.node_id) for node in followers}
        eventually("the leader reports both", lambda: alarms_of(leader) == expected)
        assert outcome_of(leader, "PUT", "/kv/k4") == (507, "disk_full")


def alarms_of(node: NodeProcess) -> set[int]:
    """Return the IDs of the members for which the node reports etcd's NOSPACE alarm."""
    alarms = json.loads(node.request("POST", "/v3/maintenance/alarm")[2]).get("alarms", [])
    return {int(each["memberID"]) for each in alarms if each["alarm"] == "NOSPACE"}


def has_ballast(node: NodeProcess) -> bool:
    """Return whether the ballast file is allocated. It is created empty first."""
    ballast = node.directory / BALLAST_FILE
    return ballast.exists() and ballast.stat().st_size > 0


def has_transferred_leadership(node: NodeProcess) -> bool:
    """Return whether the node's disk is full and another node is the leader."""
    status = status_of(node)
    return status["disk"]["full"] and status["leader_id"] not in {None, node.node_id}


def is_out_of_space(node: NodeProcess) -> bool:
    """Return whether the node has seen that it has no space for any command.

    If it checks while the disk is being filled, it sees some free space until its next check.
    """
    return bool(status_of(node)["disk"]["free_bytes"] < 2 * MINIMUM_BYTES)


VALUE_BYTES = MIB // 2


def write_value(node: NodeProcess, key: str) -> int:
    """Write a large value and return the status."""
    return node.request("PUT", key, random.randbytes(VALUE_BYTES))[0]


def fill_with_values(cluster: Cluster) -> list[str]:
    """Write large values until every node rejects them, and return their keys."""
    keys: list[str] = []

    def is_full() -> bool:
        # Each node checks its own disk first, and their free space can differ slightly.
        for node in cluster.nodes:
            key = f"/kv/{len(keys)}"
            if write_value(node, key) == 200:
                keys.append(key)
                return False
        return True

    eventually("the disks are full", is_full, 120)
    return keys


def test_full_cluster_accepts_deletes_that_free_space(tmp_path: Path) -> None:
    """All disks fill up together. All nodes still serve reads, also after a restart."""
    cluster = Cluster(tmp_path, 3)
    with ExitStack() as disks:
        for node in cluster.nodes:
            disks.enter_context(small_disk(node.directory, 100))
        disks.callback(cluster.kill_all)
        cluster.start()
        keys = fill_with_values(cluster)
        # The only overhead is space for one rewrite of the state, and a short log.
        assert len(keys) * VALUE_BYTES > 25 * MIB
        for node in cluster.nodes:
            node.kill()
            node.start()
        cluster.wait_until_healthy()
        for node in cluster.nodes:
            for consistency in ("linearizable", "lease", "stale"):
                assert outcome_of(node, "GET", keys[0], **{"X-Consistency": consistency}) == (
                    200,
                    "",
                )
        for number, key in enumerate(keys[1::2]):
            # A running compaction may temporarily use nearly all free space.
            node = cluster.nodes[number % 3]
            eventually("the delete succeeds", partial(is_deleted, node, key))
        remaining = keys[1::4]

        def is_written() -> bool:
            if write_value(cluster.nodes[0], remaining[-1]) == 200:
                remaining.pop()
            return not remaining

        eventually("half of the deleted values are rewritten", is_written, 120)


@contextmanager
def single_node_on_small_disk(tmp_path: Path, size_mib: int = 160) -> Iterator[NodeProcess]:
    """Yield a single-node cluster on a small disk, with the key ``k``."""
    cluster = Cluster(tmp_path, 1)
    (node,) = cluster.nodes
    with small_disk(node.directory, size_mib), ExitStack() as stack:
        stack.callback(cluster.kill_all)
        cluster.start()
        assert outcome_of(node, "PUT", "/kv/k") == (200, "")
        yield node


@contextmanager
def reporting_disk_usage(node: NodeProcess) -> Iterator[None]:
    """Add the node's disk status and its largest files to a failed assertion."""
    try:
        yield
    except AssertionError as error:
        files = [(path.stat().st_size, str(path)) for path in node.directory.rglob("*")]
        error.add_note(f"{node.status()}\n{node.request('GET', '/events')[2]!r}")
        error.add_note("\n".join(f"{size:>10} {path}" for size, path in sorted(files)[-40:]))
        raise


@pytest.mark.parametrize("left_mib", [69, 34])
def test_deletes_free_space_on_a_disk_that_another_program_filled(
    tmp_path: Path, left_mib: int
) -> None:
    """There is no space to rewrite the whole state, or in the second case even one slice.

    A compaction may have run out of space by then, leaving RocksDB in an error state.
    """
    with single_node_on_small_disk(tmp_path, 400) as node:
        keys = [f"/kv/{number}" for number in range(200)]
        for key in keys:
            assert write_value(node, key) == 200
        with (node.directory / "filling").open("wb", buffering=0) as filler:

            def is_full() -> bool:
                # Also fill the space that the node frees meanwhile: old snapshots and its log.
                while shutil.disk_usage(node.directory).free > left_mib * MIB:
                    filler.write(bytes(MIB))
                return bool(status_of(node)["disk"]["full"])

            eventually("the disk is full", is_full)
        for key in keys[5:]:
            # A running compaction may temporarily use nearly all free space.
            eventually("the delete succeeds", partial(is_deleted, node, key))
        with reporting_disk_usage(node):
            # Reclamation is rate-limited, by up to half a minute for the log and the state.
            eventually("space is freed", lambda: write_value(node, keys[5]) == 200, 120)


def test_single_node_with_a_full_disk_serves_reads(tmp_path: Path) -> None:
    """It stays the leader, and its state is up to date."""
    with single_node_on_small_disk(tmp_path) as node:
        filler = fill(node)
        eventually(
            "writes are rejected", lambda: outcome_of(node, "PUT", "/kv/k") == (507, "disk_full")
        )
        for consistency in ("linearizable", "lease", "stale"):
            assert outcome_of(node, "GET", "/kv/k", **{"X-Consistency": consistency}) == (200, "")
        filler.unlink()
        eventually("writes succeed again", lambda: outcome_of(node, "PUT", "/kv/k") == (200, ""))


def test_deletes_resume_before_writes_when_a_little_space_is_freed(tmp_path: Path) -> None:
    with single_node_on_small_disk(tmp_path) as node:
        filler = fill(node)
        eventually("the node sees that no space is left", lambda: is_out_of_space(node))
        assert outcome_of(node, "DELETE", "/kv/k") == (507, "disk_full")
        os.truncate(filler, filler.stat().st_size - 15 * MIB)
        eventually(
            "the node sees the free space", lambda: status_of(node)["disk"]["free_bytes"] > 12 * MIB
        )
        assert outcome_of(node, "PUT", "/kv/k") == (507, "disk_full")
        assert outcome_of(node, "DELETE", "/kv/k") == (200, "")


def test_node_restarts_on_a_disk_that_filled_up_meanwhile(tmp_path: Path) -> None:
    """It uses the space of its ballast file, and accepts writes once more is free."""
    with single_node_on_small_disk(tmp_path) as node:
        eventually("the ballast exists", lambda: has_ballast(node))
        node.kill_and_wait()
        filler = fill(node)
        node.start()
        assert status_of(node)["disk"]["full"]
        assert outcome_of(node, "PUT", "/kv/k2") == (507, "disk_full")
        filler.unlink()
        eventually("writes succeed again", lambda: outcome_of(node, "PUT", "/kv/k2") == (200, ""))
        assert outcome_of(node, "GET", "/kv/k") == (200, "")


def test_node_waiting_for_space_starts_before_it_can_accept_writes(
    tmp_path: Path,
) -> None:
    """It then serves reads and deletes, which free more space."""
    with single_node_on_small_disk(tmp_path) as node:
        node.kill_and_wait()
        (node.directory / BALLAST_FILE).unlink(missing_ok=True)
        filler = fill(node)
        node.start()
        eventually(
            "the node waits",
            lambda: "waiting for 10 MiB of free space" in node.log_path.read_text(),
        )
        os.truncate(filler, filler.stat().st_size - 15 * MIB)
        status_of(node)
        eventually("reads succeed", lambda: outcome_of(node, "GET", "/kv/k") == (200, ""))
        assert outcome_of(node, "PUT", "/kv/k2") == (507, "disk_full")
        assert outcome_of(node, "DELETE", "/kv/k") == (200, "")


def test_disk_of_unknown_size_is_not_considered_full(tmp_path: Path) -> None:
    """A tmpfs without a limit reports zero blocks."""
    with single_node_on_small_disk(tmp_path, 0) as node:
        assert status_of(node)["disk"]["free_bytes"] > 1 << 40


def test_quota_rejects_writes_allows_deletes_and_clears_automatically(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, "--quota-bytes", "4MiB") as cluster:
        (node,) = cluster.nodes
        written = 0

        def is_rejected() -> bool:
            nonlocal written
            code, _, body = node.request("PUT", f"/kv/{written}", random.randbytes(100_000))
            written += code == 200
            assert code == 200 or json.loads(body)["code"] == "quota_exceeded"
            return code == 507

        eventually("the quota is reached", is_rejected)
        disk = status_of(node)["disk"]
        assert disk["over_quota"]
        assert disk["used_bytes"] >= disk["quota_bytes"] == 4 * MIB
        assert disk["free_bytes"] > 0
        assert node.request("GET", "/kv/0")[0] == 200
        for key in range(written):
            assert node.request("DELETE", f"/kv/{key}")[0] == 200
        eventually(
            "writes succeed again", lambda: outcome_of(node, "PUT", "/kv/again") == (200, "")
        )


@pytest.fixture(scope="module")
def fsync_faults(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return compile_shim("fsync_faults", tmp_path_factory.mktemp("shim"))


def test_failed_fsync_stops_the_node_with_one_log_line(tmp_path: Path, fsync_faults: Path) -> None:
    """It is never retried, because the disk's content is unknown. The other nodes continue."""
    fault = tmp_path / "fsync-fault"
    cluster = Cluster(tmp_path, 3)
    with ExitStack() as stack:
        stack.callback(cluster.kill_all)
        *others, victim = cluster.nodes
        for node in others:
            node.start()
        victim.start(LD_PRELOAD=str(fsync_faults), FSYNC_FAULT=str(fault))
        cluster.wait_until_healthy()
        cluster.wait_until_caught_up()  # Applying the first entry syncs a file of the state.
        before = len(victim.log_path.read_text().splitlines())
        fault.write_text("fail")
        eventually("the node exits", lambda: put(others[0]) and victim.has_exited)
        assert victim.process is not None
        assert victim.process.returncode == 1
        lines = victim.log_path.read_text().splitlines()[before:]
        severe = [line for line in lines if '"critical"' in line]
        assert len(severe) == 1
        assert "an fsync failed" in severe[0]
        assert "raft.db" in severe[0]
        victim.process = None
        fault.unlink()
        victim.start()
        cluster.wait_until_healthy()
        cluster.wait_until_caught_up()


def test_follower_does_not_acknowledge_an_entry_whose_fsync_failed(
    tmp_path: Path, fsync_faults: Path
) -> None:
    """Of two voters, the leader would then commit a write that only its own disk has."""
    cluster = Cluster(tmp_path, 2)
    with ExitStack() as stack:
        stack.callback(cluster.kill_all)
        for node in cluster.nodes:
            node.start(
                LD_PRELOAD=str(fsync_faults), FSYNC_FAULT=str(tmp_path / f"{node.node_id}.fault")
            )
        cluster.wait_until_healthy()
        leader = cluster.leader()
        (follower,) = (node for node in cluster.nodes if node is not leader)
        assert put(leader)
        cluster.wait_until_caught_up()
        (tmp_path / f"{follower.node_id}.fault").write_text("fail")
        assert not put(leader), "the write was acknowledged"
        eventually("the follower exits", lambda: follower.has_exited)
        assert "an fsync failed" in follower.log_path.read_text()


@pytest.fixture(scope="module")
def poor_disk(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return compile_shim("poor_disk", tmp_path_factory.mktemp("shim"))


@pytest.mark.parametrize("kind", ["flock", "fcntl"])
def test_file_system_without_locks_is_rejected_with_one_log_line(
    tmp_path: Path, poor_disk: Path, kind: str
) -> None:
    """Two nodes in one directory would corrupt it. A second start fails the same way."""
    (node,) = Cluster(tmp_path, 1).nodes
    for _ in range(2):
        node.log_path.write_text("")
        node.start(LD_PRELOAD=str(poor_disk), DISK_LACKS=kind)
        assert node.process is not None
        assert node.process.wait(READY_SECONDS) == 1
        started, failure = map(json.loads, node.log_path.read_text().splitlines())
        assert started["message"].startswith("starting anchor ")
        assert failure["level"] == "critical"
        assert f"{node.directory}" in failure["message"]
        assert "cannot be locked (No locks available), and two nodes" in failure["message"]


@contextmanager
def without_links(kind: str, path: Path, poor_disk: Path) -> Iterator[dict[str, str]]:
    """Create a file system without hard links, and yield the environment that nodes need."""
    if kind == "preloaded":
        path.mkdir()
        yield {"LD_PRELOAD": str(poor_disk), "DISK_LACKS": "links"}
        return
    if shutil.which("mkfs.exfat") is None or shutil.which("mount.exfat-fuse") is None:
        pytest.skip("exfat-fuse or mkfs.exfat is not installed")
    image = path.with_suffix(".image")
    with image.open("wb") as file:
        file.truncate(512 * MIB)
    subprocess.run(["mkfs.exfat", str(image)], check=True, stdout=subprocess.DEVNULL)
    with mounted(path, "-t", "exfat-fuse", "-o", "loop", str(image)):
        yield {}


@pytest.mark.parametrize("kind", ["preloaded", "exfat"])
def test_file_system_without_hard_links_is_supported(
    tmp_path: Path, poor_disk: Path, kind: str
) -> None:
    """Snapshots are copied instead, with one warning, and new members can install them."""
    cluster = Cluster(tmp_path / "disk", 2, "--snapshot-entries", "20")
    first, second = cluster.nodes
    flags = second._flags[2:]  # without --bootstrap-expect: the second one joins later
    first._peers, first._flags, second._flags = [], flags, flags
    with without_links(kind, tmp_path / "disk", poor_disk) as environment, ExitStack() as stack:
        stack.callback(cluster.kill_all)
        first.start(**environment)
        eventually("the node is the leader", lambda: (first.status() or {}).get("role") == "leader")
        for number in range(100):
            assert outcome_of(first, "PUT", f"/kv/{number}") == (200, "")
        eventually("the log is compacted", lambda: status_of(first)["first_log_index"] > 1)
        second.start(**environment)
        cluster.wait_until_healthy()
        cluster.wait_until_caught_up()
        assert outcome_of(second, "GET", "/kv/0", **{"X-Consistency": "stale"}) == (200, "")
        for node in cluster.nodes:
            assert node.stop() == 0
            assert node.log_path.read_text().count("has no hard links") == 1
            node.start(**environment)
        cluster.wait_until_healthy()


def put(node: NodeProcess) -> bool:
    """Write a key and return whether that succeeded."""
    return outcome_of(node, "PUT", "/kv/k") == (200, "")


@pytest.mark.long
def test_crash_at_a_failpoint_loses_nothing(tmp_path: Path) -> None:
    """A short version of ``python -m tests.cluster.crash``."""
    with running_cluster(tmp_path, 3, *FLAGS) as cluster:
        campaign = CrashCampaign(cluster, random.Random(1), pause_seconds=0.1, max_extra_hits=30)
        for name in ("sync.before", "background.after", "vote.after", "rename.after"):
            campaign.crash_at(name, as_leader=False)
        campaign.crash_at("switch.after", as_leader=False)
        assert campaign.acknowledged > 0


def test_writes_survive_a_job_that_deletes_log_files(tmp_path: Path) -> None:
    """RocksDB's write-ahead logs are named ``*.log``."""
    with running_cluster(tmp_path, 1) as cluster:
        node = cluster.leader()
        assert outcome_of(node, "PUT", "/kv/before") == (200, "")
        for file in list(node.directory.rglob("[0-9]*.log")):
            file.unlink()
        eventually("the node warns", lambda: b"was deleted" in node.request("GET", "/events")[2])
        assert outcome_of(node, "PUT", "/kv/after") == (200, "")
        node.kill()
        node.start()
        for key in ("/kv/before", "/kv/after"):
            assert outcome_of(cluster.leader(), "GET", key) == (200, "")


def test_overwrites_of_large_values_do_not_fill_a_small_disk(tmp_path: Path) -> None:
    """Values that never change keep the blob files, whose dead values must be freed in time."""
    cluster = Cluster(tmp_path, 1, "--history-bytes", "1MiB")
    (node,) = cluster.nodes
    with ExitStack() as stack:
        stack.enter_context(small_disk(node.directory, 128))
        stack.callback(cluster.kill_all)
        cluster.start()
        cluster.leader()
        for number in range(1600):
            is_constant = number < 400 or number % 25 == 0
            key = f"/kv/constant/{number}" if is_constant else f"/kv/changing/{number % 10}"
            status, _, body = node.request("PUT", key, os.urandom(50_000))
            assert status == 200, (number, body)
