"""This version reads all data that a release stored."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from tests.cluster.processes import Cluster, NodeProcess, running_cluster
from tests.released.dataset import Dataset, Write, read_dataset, store_sample_data
from tests.released.running import run_script, run_snapshot
from tests.support.ports import free_ports
from tests.support.waiting import eventually


@pytest.mark.stored_data
def test_data_directories_and_a_backup_of_a_release_open_with_identical_contents(
    tmp_path: Path, sources: Path
) -> None:
    """The three members are killed, not stopped. This version must also serve their data."""
    backup = tmp_path / "backup"
    with running_cluster(tmp_path, 3, "--snapshot-entries", "50", sources=sources) as cluster:
        retries = store_sample_data(cluster)
        node = cluster.nodes[1]
        stored = read_dataset(node, retries)
        run_snapshot(sources, "save", backup, "--endpoints", f"127.0.0.1:{node.http_port}")
        cluster.kill_all()
        check_directories(cluster, sources)
        for node in cluster.nodes:
            node.sources = None
            node.start()
        cluster.wait_until_healthy()
        cluster.wait_until_caught_up()
        assert read_dataset(cluster.nodes[2], retries) == stored
    check_backup(backup, sources, retries, stored)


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


def check_backup(backup: Path, sources: Path, retries: list[Write], stored: Dataset) -> None:
    """Check that both versions describe the backup alike, and that a restore has all data."""
    described = json.loads(run_snapshot(sources, "info", backup, "--json"))
    assert described.items() <= json.loads(run_snapshot(None, "info", backup, "--json")).items()
    ports = free_ports(2)
    node = NodeProcess("restored", (ports[0], ports[1]), backup.with_name("restored"), [])
    flags = ("--id", node.node_id, "--port", node.port, "--dir", node.directory)
    run_snapshot(None, "restore", backup, *flags)
    node.start()
    try:
        eventually("it leads", lambda: (node.status() or {}).get("role") == "leader")
        assert read_dataset(node, retries) == after_restore(stored)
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
