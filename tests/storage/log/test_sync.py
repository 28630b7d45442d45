"""What a log sync does and does not guarantee."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from anchor.raft import HardState
from anchor.storage.log.raft_database import RaftDatabase
from anchor.storage.log.sync_mark import SyncMark
from tests.support.cluster.shims import compile_shim
from tests.support.storage.builders import entry, opened


@pytest.mark.system
def test_sync_calls_fsync_and_reports_its_failure(tmp_path: Path) -> None:
    faults = {
        "LD_PRELOAD": str(compile_shim("fsync_faults", tmp_path)),
        "FSYNC_FAULT": str(tmp_path / "fault"),
    }
    command = [sys.executable, "-m", "tests.storage.failing_sync", str(tmp_path / "d")]
    result = subprocess.run(
        command, env=os.environ | faults, capture_output=True, text=True, check=True
    )
    assert "an fsync failed" in result.stdout


def test_sync_mark_excludes_writes_made_during_the_sync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A power cut may lose them, and the directory must still open."""
    sync = RaftDatabase.sync
    with opened(tmp_path / "d") as directory:
        log = directory.log
        log.append([entry(1, 1)], HardState(1))
        before = directory._database.counts

        def sync_while_others_write(database: RaftDatabase) -> None:
            sync(database)
            log.append([entry(2, 1)])

        monkeypatch.setattr(RaftDatabase, "sync", sync_while_others_write)
        log.sync()
        assert SyncMark.read(tmp_path / "d" / "synced") == before
