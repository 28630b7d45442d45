"""A client's read that finds the state unreadable stops the node, and gets a clear error."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from anchor.fsm.errors import MalformedStateError
from anchor.node.sync import Signal
from anchor.node.work_loop import ReadGuard, WorkLoop
from anchor.replica.errors import Stopping
from anchor.storage import CorruptionError, StorageError
from anchor.storage.errors import translate, translate_os
from tests.support.node.replicas import World


@pytest.mark.parametrize(
    "error", [StorageError("failed disk"), CorruptionError("1.sst", "damaged")]
)
def test_an_unreadable_state_stops_the_node(error, caplog):
    fatal = []
    replica = World().elect("n1")
    loop = WorkLoop(replica, Signal(), 0.02, lambda: None, lambda *cause: fatal.append(cause))
    with pytest.raises(Stopping, match="the node is stopping"), loop.read_guard:
        raise error
    assert fatal == [(str(error), 1)]
    assert "Traceback" in caplog.text


@pytest.mark.parametrize("code", [errno.EIO, errno.EBADMSG, errno.EMFILE, errno.ENOSPC])
def test_of_the_errors_of_a_watch_or_download_only_a_disk_fault_stops_the_node(code):
    text, path = os.strerror(code), Path("state")
    for error in (
        translate(Exception(f"IO error: While pread offset 0 len 9: 000009.sst: {text}"), path),
        translate_os(OSError(code, text), path),
    ):
        loop = WorkLoop(World().elect("n1"), Signal(), 0.02, lambda: None, lambda *_: None)
        loop.stop_if_corrupt(error)
        assert loop.is_dead == (code in {errno.EIO, errno.EBADMSG})


def test_results_and_other_errors_reach_the_caller():
    causes = []
    guard = ReadGuard(causes.append)
    with guard:
        value = b"value".upper()
    assert value == b"VALUE"
    with pytest.raises(MalformedStateError), guard:
        raise MalformedStateError("a record is missing")
    assert causes == []
