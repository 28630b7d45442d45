"""The real upload process."""

import json
import os
import signal
from contextlib import suppress

import pytest

from anchor.backup.continuous import uploader as uploader_module
from anchor.backup.continuous.uploader import Uploader
from anchor.backup.scheduled.host import BackupOptions
from anchor.backup.segments import GapRecord, gap_name
from anchor.backup.survey import Head
from anchor.system.child_process import WorkerError
from tests.backup.continuous.harness import CLUSTER

pytestmark = pytest.mark.system


def test_process_is_replaced_when_it_hangs_or_dies(tmp_path, monkeypatch):
    location = tmp_path / "archive"
    uploader = Uploader(BackupOptions(location), tmp_path)
    with pytest.raises(WorkerError, match="create or mount it"):
        uploader.survey(CLUSTER, 0, 1)
    location.mkdir()
    os.kill(uploader._worker._child._pid, signal.SIGTERM)  # is ignored
    uploader.write_gap(CLUSTER, 5, GapRecord("a test", "node1", "now", 7))

    hung = location / gap_name(CLUSTER, 6)
    os.mkfifo(hung)  # opening it blocks
    with monkeypatch.context() as patch:
        patch.setattr(uploader_module, "TIMEOUT_SECONDS", 0.1)
        with pytest.raises(WorkerError, match="it does not respond"):
            uploader.survey(CLUSTER, 0, 1)
    hung.unlink()
    assert uploader.survey(CLUSTER, 0, 1)[:4] == (Head(5, 7), 5, "node1", True)

    os.kill(uploader._worker._child._pid, signal.SIGKILL)
    with suppress(WorkerError):  # unless the exit has been noticed already
        uploader.read_marker(CLUSTER)
    assert uploader.read_marker(CLUSTER) is None


def test_process_exits_with_the_node_even_during_a_request(tmp_path):
    uploader = Uploader(BackupOptions(tmp_path), tmp_path)
    uploader.write_gap(CLUSTER, 5, GapRecord("a test", "node1", "now", 7))
    os.mkfifo(tmp_path / gap_name(CLUSTER, 6))
    request = {"method": "survey", "arguments": [CLUSTER, 0, 1]}
    uploader._worker._child.send(json.dumps(request).encode() + b"\n")
    uploader._worker._child._close()
    assert uploader._worker._child.wait_for_exit(60)
