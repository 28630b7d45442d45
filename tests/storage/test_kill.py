"""Acknowledged entries survive kill -9."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from anchor.raft import HardState
from tests.support.storage.builders import entry, opened

pytestmark = pytest.mark.system


def test_nothing_acknowledged_is_missing_after_kill_9(tmp_path: Path) -> None:
    """One directory is killed five times while it is being written."""
    path = tmp_path / "d"
    checked = 0
    for acknowledgements in (1, 2, 40, 500, 900):
        command = [sys.executable, "-m", "tests.storage.appender", str(path)]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as appender:
            assert appender.stdout is not None
            acknowledged = [int(appender.stdout.readline()) for _ in range(acknowledgements)]
            appender.kill()
            acknowledged += [int(line) for line in appender.stdout if line.endswith(b"\n")]
        with opened(path) as directory:
            log = directory.log
            last = log.last_index()
            assert acknowledged[0] == checked + 1 or checked == 0
            assert acknowledged[-1] <= last <= acknowledged[-1] + 1
            assert log.entries(2, last, 1 << 30) == [entry(i, i) for i in range(2, last + 1)]
            assert log.hard_state() == HardState(last, f"node{last}")
        checked = last
