"""This version reads all data that a release stored."""

from __future__ import annotations

import json
import shutil
from typing import TYPE_CHECKING

from tests.cluster.processes import Cluster, NodeProcess, eventually, running_cluster
from tests.ports import free_ports
from tests.released.belongings import all_that_is_there, store_some_of_everything
from tests.released.running import run_script, run_verb

if TYPE_CHECKING:
    from pathlib import Path

    from tests.released.belongings import Belongings, Write


def test_directories_and_a_backup_of_a_released_version_open_whole(
    tmp_path: Path, sources: Path
) -> None:
    """The three members are killed, not stopped. This version must also serve their data."""
    backup = tmp_path / "backup"
    with running_cluster(tmp_path, 3, "--snapshot-entries", "50", sources=sources) as cluster:
        again = store_some_of_everything(cluster)
        node = cluster.nodes[1]
        stored = all_that_is_there(node, again)
        verb(sources, "save", backup, "--endpoints", f"127.0.0.1:{node.http_port}")
        cluster.kill_all()
        check_directories(cluster, sources)
        for node in cluster.nodes:
            node.sources = None
            node.start()
        cluster.wait_until_whole()
        cluster.wait_until_caught_up()
        assert all_that_is_there(cluster.nodes[2], again) == stored
    check_backup(backup, sources, again, stored)


def check_directories(cluster: Cluster, sources: Path) -> None:
    """Check that both versions dump the same contents from copies of the directories."""
    found = []
    for version in (sources, None):
        named: list[object] = []
        for node in cluster.nodes:
            copy = node.directory.with_name(f"{node.node_id}-{'new' if version is None else 'old'}")
            shutil.copytree(node.directory, copy, ignore=shutil.ignore_patterns("ballast"))
            named += [copy, node.node_id]
        found.append(run_script(version, "contents.py", *named).splitlines())
    old, new = found
    assert len(old) > 1000
    assert new == old


def check_backup(backup: Path, sources: Path, again: list[Write], stored: Belongings) -> None:
    """Check that both versions describe the backup alike, and that a restore has all data."""
    described = json.loads(verb(sources, "info", backup, "--json"))
    assert described.items() <= json.loads(verb(None, "info", backup, "--json")).items()
    ports = free_ports(2)
    node = NodeProcess("restored", (ports[0], ports[1]), backup.with_name("restored"), [])
    where = ("--id", node.node_id, "--port", node.port, "--dir", node.directory)
    verb(None, "restore", backup, *where)
    node.start()
    try:
        eventually("it leads", lambda: (node.status() or {}).get("role") == "leader")
        assert all_that_is_there(node, again) == in_a_new_cluster(stored)
    finally:
        node.kill()


def verb(sources: Path | None, *words: object) -> bytes:
    """Run ``anchor snapshot WORD…``, which must succeed, and return its output."""
    done = run_verb(sources, "snapshot", *words)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


def in_a_new_cluster(stored: Belongings) -> Belongings:
    """Return the data as a restored cluster reports it: closed sessions count as foreign."""
    return stored._replace(
        again=[
            answer._replace(status=404, code="session_foreign")
            if answer.code == "session_expired"
            else answer
            for answer in stored.again
        ]
    )
