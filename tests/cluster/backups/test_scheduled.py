"""Scheduled backups continue when the node that makes them fails."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from anchor.backup.file_format import BackupReader
from anchor.backup.scheduled.listing import BackupFile, list_backups
from tests.support.cluster.processes import NodeProcess, running_cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

INTERVAL_SECONDS = 5


def age_seconds(node: NodeProcess) -> float | None:
    """Return the age of the newest backup, from the node's status."""
    status = node.status()
    age: float | None = status["backup"]["age_seconds"] if status else None
    return age


def test_another_node_takes_over_scheduled_backups(tmp_path: Path) -> None:
    """All nodes see the backups in the shared directory, and ``--backup-then`` runs for each.

    The backup process has a low priority, so on a busy machine it can stall and another node
    correctly takes over. The test only requires that none does so within two intervals.
    """
    directory, copies = tmp_path / "backups", tmp_path / "elsewhere"
    directory.mkdir()
    copies.mkdir()
    flags = f"--backup-to={directory}", f"--backup-every={INTERVAL_SECONDS}s", "--backup-keep=1000"
    with running_cluster(tmp_path, 3, *flags, f"--backup-then=ln -t '{copies}'") as cluster:
        first, *others = cluster.nodes
        assert first.request("PUT", "/kv/key", b"value")[0] == 200
        cluster_id = eventually("the node responds", first.status)["cluster_id"]

        def backups_in(path: Path) -> tuple[BackupFile, ...]:
            return list_backups(path, cluster_id, "", time.time()).files

        eventually(
            "node1 has made two", lambda: sum(f.node_id == "node1" for f in backups_in(copies)) > 1
        )
        eventually(
            "all nodes see them", lambda: all(age_seconds(node) is not None for node in others)
        )
        oldest, *later = backups_in(directory)
        early = [
            file for file in later if file.started_at < oldest.started_at + 2 * INTERVAL_SECONDS
        ]
        assert {file.node_id for file in (oldest, *early)} == {"node1"}

        first.kill()
        killed_at = time.time()
        newest, *_ = eventually(
            "another node makes a backup",
            lambda: [
                copies / file.name for file in backups_in(copies) if file.started_at > killed_at
            ],
        )
        with newest.open("rb") as file:
            records = [
                key for batch in BackupReader(file.read, newest).batches() for key, _ in batch
            ]
        assert b"kkey" in records
