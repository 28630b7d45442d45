"""After repeated restores or recoveries, watchers from any earlier timeline get an error."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

import pytest

from anchor.client import Client
from tests.cluster.backups.support import check_watch_fails, endpoints, run_cli, write
from tests.cluster.processes import NodeProcess, running_cluster
from tests.waiting import READY_SECONDS

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

TIMELINES = 3


def save_backup(node: NodeProcess, file: Path) -> Callable[[Path], None]:
    """Save a backup and return a function that restores it into a directory."""
    endpoint = f"127.0.0.1:{node.http_port}"
    assert run_cli("snapshot", "save", file, "--endpoints", endpoint).returncode == 0
    identity_flags = ("--id", node.node_id, "--port", node.port, "--http-port", node.http_port)

    def restore(directory: Path) -> None:
        result = run_cli("snapshot", "restore", file, *identity_flags, "--dir", directory)
        assert (result.returncode, result.stderr) == (0, "")

    return restore


def copy_disk(node: NodeProcess, copy: Path) -> Callable[[Path], None]:
    """Copy the data directory and return a function that recovers a node from the copy."""
    node.stop()
    shutil.copytree(node.directory, copy, ignore=shutil.ignore_patterns("ballast"))
    node.start()

    def recover(directory: Path) -> None:
        shutil.copytree(copy, directory)
        members = f"{node.node_id}={node.address}"
        result = run_cli("recover", "--dir", directory, "--members", members, "--yes")
        assert (result.returncode, result.stderr) == (0, "")

    return recover


@pytest.mark.parametrize("preserve", [save_backup, copy_disk])
def test_watch_from_an_earlier_timeline_fails_in_all_later_ones(
    tmp_path: Path, preserve: Callable[[NodeProcess, Path], Callable[[Path], None]]
) -> None:
    """The same backup or disk is restored repeatedly, with more writes each time."""
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        with Client(endpoints(cluster), timeout=READY_SECONDS) as client:
            write(client, 1)
            restore = preserve(node, tmp_path / "kept")
            known = [write(client, 3)]
            for timeline in range(1, TIMELINES):
                node.stop()
                node.directory = tmp_path / f"life{timeline}"
                restore(node.directory)
                node.start()
                newest = write(client, 10 * timeline)
                for revision in known:
                    check_watch_fails(client, revision)
                known.append(newest)
