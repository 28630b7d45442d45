"""A real node whose disk is rolled back or lost, with its archive in S3 or on a FUSE mount."""

import re
import shutil
import subprocess
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.support.cluster.backups import (
    archive_of,
    await_archived,
    backup_check,
    endpoints,
    run_cli,
)
from tests.support.cluster.processes import Cluster, running_cluster
from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.ports import free_ports
from tests.support.programs import conda
from tests.support.programs.debian import require_packages
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def put(node, value):
    assert node.request("PUT", "/kv/k", value)[0] == 200
    await_archived(node)


def members_of(cluster):
    return cluster.nodes[0].request("GET", "/members")[-1]


def count_surveys(mock_s3):
    """Count the listings of gap records. ``ChoiceCheck`` lists the other objects at any time."""
    return sum(any("/gaps/" in key for key in keys) for keys in mock_s3.listings)


def test_rolled_back_and_lost_disks_leave_every_history_restorable(tmp_path, mock_s3):
    mock_s3.quirks = {"object lock", "refuses deletions"}
    location = "s3://bucket/anchor"
    with running_cluster(tmp_path, 1, f"--backup-to={location}", "--backup-continuous") as cluster:
        (node,) = cluster.nodes
        put(node, b"common")
        cluster_id = node.status()["cluster_id"]
        node.kill_and_wait()
        copy = shutil.copytree(node.directory, tmp_path / "copy")
        node.start()
        cluster.wait_until_healthy()
        put(node, b"abandoned")
        node.lose_disk()
        copy.rename(node.directory)
        node.start()
        cluster.wait_until_healthy()
        put(node, b"current")
        assert archive_of(node)["timeline"] == 2
        assert "recovered or rolled back" in node.log_path.read_text()

        eventually("a restore passes", lambda: archive_of(node)["restore_check"]["time"])
        put(node, b"again")  # a node lists the location before its first upload
        surveys = count_surveys(mock_s3)
        put(node, b"current")
        assert count_surveys(mock_s3) == surveys > 0
        assert not (node.directory / "restore-check").exists()
        idle = datetime.now(UTC).isoformat()
        exported = eventually(
            "an idle time can be restored",
            lambda: run_cli("export", "--archive", location, f"--at={idle}").stdout,
            poll_seconds=2,
        )
        assert "current" in exported

        node.lose_disk()
        cluster.start()
        await_archived(node)
        assert f"the data of another cluster ({cluster_id[:8]})" in node.log_path.read_text()
        asked = run_cli("snapshot", "restore", location, "--id=new", f"--dir={tmp_path}/new")
        assert (asked.returncode, asked.stderr.startswith("CLUSTER ID")) == (1, True), asked
        assert "choose one with --cluster-id" in asked.stderr
        eventually("doctor warns", lambda: "--cluster-id" in backup_check(node)["message"])
        reverted = run_cli(
            "revert",
            "k",
            "--archive",
            location,
            f"--to={idle}",
            "--yes",
            f"--endpoints={endpoints(cluster)}",
        )
        assert "choose one with --cluster-id" in reverted.stderr
    for selected, value in ((f"{cluster_id}_1", "abandoned"), (cluster_id, "current")):
        assert value in run_cli("export", "--archive", location, f"--cluster-id={selected}").stdout


def test_revert_on_a_cloned_node_uses_its_own_history(tmp_path):
    (location := tmp_path / "archive").mkdir()
    with running_cluster(tmp_path, 1, f"--backup-to={location}", "--backup-continuous") as cluster:
        (original,) = cluster.nodes
        put(original, b"common")
        original.stop()
        shutil.copytree(original.directory, tmp_path / "clone" / original.node_id)
        ports, flags = free_ports(2), (f"--backup-to={location}", "--backup-continuous")
        # A cloned VM cannot reach its original. Here the copy takes its own address beforehand.
        with Cluster(tmp_path / "clone", 1, ports=ports) as moved:
            moved.nodes[0].start()
            moved.wait_until_healthy()
            eventually("it has moved", lambda: f":{ports[0]}".encode() in members_of(moved))
            moved.nodes[0].stop()
        original.start()
        cluster.wait_until_healthy()
        put(original, b"original")
        with Cluster(tmp_path / "clone", 1, *flags, ports=ports) as copy:
            (clone,) = copy.nodes
            clone.start()
            copy.wait_until_healthy()
            put(clone, b"clone")
            revision = original.status()["revision"]
            assert (revision, archive_of(clone)["timeline"]) == (clone.status()["revision"], 2)
            for each, value in ((cluster, b"original"), (copy, b"clone")):
                put(each.nodes[0], b"mistake")
                options = f"--to={revision}", "--yes", f"--endpoints={endpoints(each)}"
                reverted = run_cli("revert", "k", "--archive", location, *options)
                assert reverted.returncode == 0, reverted
                assert each.nodes[0].request("GET", "/kv/k")[-1] == value
            asked = run_cli("snapshot", "restore", location, "--id=new", f"--dir={tmp_path}/new")
            cluster_id = original.status()["cluster_id"][:8]
    assert (asked.returncode, (tmp_path / "new").exists()) == (1, False), asked
    assert all(f"--cluster-id {cluster_id}_{number}\n" in asked.stderr for number in (1, 2)), asked


@pytest.mark.extended
@pytest.mark.skipif(not Path("/dev/fuse").exists(), reason=f"{UNSUPPORTED}the kernel has no FUSE")
@pytest.mark.parametrize("cache", ["off", "writes"])
def test_archive_on_an_rclone_mount(tmp_path, request, cache):
    remote, mount = tmp_path / "remote", tmp_path / "mount"
    for directory in (remote, mount):
        directory.mkdir()
    options = f"--vfs-cache-mode={cache}", "--vfs-write-back=100ms", f"--cache-dir={tmp_path}/cache"
    rclone = conda.require_package("rclone") / "rclone"
    helpers = require_packages("bookworm", "fuse3") / "bin"
    command = [rclone, "mount", "--config=/dev/null", *options, remote, mount]
    process = subprocess.Popen(command, env={"PATH": str(helpers), "HOME": str(tmp_path)})
    request.addfinalizer(lambda: (process.terminate(), process.wait()))
    eventually("it is mounted", lambda: process.poll() is not None or mount.is_mount())
    assert process.poll() is None
    flags = f"--backup-to={mount}", "--backup-continuous", "--backup-every=3s", "--backup-keep=2"
    with running_cluster(tmp_path, 1, *flags, "--backup-verify-every=2s") as cluster:
        (node,) = cluster.nodes
        for number in range(5):
            put(node, b"value %d" % number)
        eventually("a restore passes", lambda: archive_of(node)["restore_check"]["time"])
        assert '"warning"' not in node.log_path.read_text()
    eventually("it is uploaded", lambda: "value 4" in run_cli("export", "--archive", remote).stdout)


def test_backup_with_a_future_date_is_offered_and_can_be_selected(tmp_path):
    (location := tmp_path / "backups").mkdir()
    with running_cluster(tmp_path, 1, f"--backup-to={location}") as cluster:
        (node,) = cluster.nodes
        (first,) = eventually("there is a backup", lambda: [*location.glob("*.backup")])
        assert node.request("PUT", "/kv/later", b"value")[0] == 200
        node.stop()
        first.rename(location / re.sub(r"\d{8}T\d{6}Z", "29990101T000000Z", first.name))
        node.start()
        eventually("there is another", lambda: len([*location.glob("*.backup")]) == 2)
    asked = run_cli("export", "--archive", location)
    assert (asked.returncode, asked.stdout) == (1, ""), asked
    points = re.findall(r"--at (\S+)\n", asked.stderr)
    exports = [run_cli("export", "--archive", location, "--at", each) for each in points]
    assert [(e.returncode, "later" in e.stdout) for e in exports] == [(0, True), (0, False)]
    mistyped = run_cli("export", f"--archive={location}", "--at=3000-01-01")
    assert (mistyped.returncode, "is in the future" in mistyped.stderr) == (1, True), mistyped
