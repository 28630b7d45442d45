"""This version reads all data that a release stored."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from tests.released.dataset import Dataset, Sample, released_cluster, site_of, store_sample_data
from tests.support.cluster.processes import Cluster, NodeProcess
from tests.support.cluster.secure import make_secure
from tests.support.ports import free_ports
from tests.support.released.running import (
    await_newest_protocol,
    run_script,
    run_snapshot,
    run_subcommand,
    upgrade_after_full_stop,
)
from tests.support.released.versions import Released, since
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.mark.stored_data
def test_data_directories_and_a_backup_of_a_release_open_with_identical_contents(
    tmp_path: Path, released: Released, sources: Path
) -> None:
    """The three members are killed, not stopped. This version must also serve their data."""
    backup = tmp_path / "backup"
    with released_cluster(tmp_path, released) as cluster:
        sample = store_sample_data(cluster, released)
        site_of(cluster.nodes[1]).run("snapshot", "save", backup)
        cluster.kill_all()
        check_directories(cluster, sources)
        if released in since("0.12.0"):
            check_still_requires_tls(cluster.nodes[0])
        upgrade_after_full_stop(cluster)
        sample.check(cluster.nodes[2])
    check_backup(backup, sources, sample)


def check_directories(cluster: Cluster, sources: Path) -> None:
    """Check that both versions dump the same contents from copies of the directories."""
    found = []
    for version in (sources, None):
        arguments: list[object] = []
        for node in cluster.nodes:
            copy = node.directory.with_name(f"{node.node_id}-{'new' if version is None else 'old'}")
            shutil.copytree(node.directory, copy, ignore=shutil.ignore_patterns("ballast"))
            arguments += [copy, node.node_id]
        found.append(run_script(version, "contents.py", *arguments).splitlines())
    old, new = found
    assert len(old) > 1000
    assert new == old


def check_still_requires_tls(node: NodeProcess) -> None:
    """Check that this version does not serve the directory without TLS."""
    done = run_subcommand(None, "--id", node.node_id, "--dir", node.directory, "--dry-run")
    assert b"this data has required TLS" in done.stderr


def check_backup(backup: Path, sources: Path, sample: Sample) -> None:
    """Check that both versions describe the backup alike, and that a restore has all data."""
    described = json.loads(run_snapshot(sources, "info", backup, "--json"))
    assert described.items() <= json.loads(run_snapshot(None, "info", backup, "--json")).items()
    ports = free_ports(2)
    node = NodeProcess("node1", (ports[0], ports[1]), backup.with_name("restored"), [])
    flags = ("--id", node.node_id, "--port", node.port, "--dir", node.directory)
    run_snapshot(None, "restore", backup, *flags)
    if (certificates := site_of(node).certificates).exists():
        make_secure(node, certificates)
    node.start()
    try:
        eventually("it leads", lambda: (node.status() or {}).get("role") == "leader")
        await_newest_protocol(node)
        sample._replace(dataset=after_restore(sample.dataset)).check(node, has_history=False)
    finally:
        node.kill()


def after_restore(stored: Dataset) -> Dataset:
    """Return the data as a restored cluster reports it: closed sessions count as foreign."""
    return stored._replace(
        retries=[
            response._replace(status=404, code="session_foreign")
            if response.code == "session_expired"
            else response
            for response in stored.retries
        ]
    )
