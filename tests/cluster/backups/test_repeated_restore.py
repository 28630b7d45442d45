"""After repeated restores or recoveries, watchers from any earlier timeline get an error."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from anchor.client import Client
from tests.support.cluster.abandoning import copy_disk, save_backup
from tests.support.cluster.backups import check_watch_fails, endpoints, write
from tests.support.cluster.processes import NodeProcess, running_cluster
from tests.support.waiting import READY_SECONDS

pytestmark = pytest.mark.system

TIMELINES = 3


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
