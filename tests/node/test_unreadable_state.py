"""A client's read that finds the state unreadable stops the node, and gets a clear error."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from anchor.node.sync import Signal
from anchor.node.work_loop import WorkLoop
from anchor.raft import Options
from anchor.replica.errors import Stopping
from anchor.storage import StorageError


def test_a_storage_error_in_a_guarded_read_stops_the_node():
    fatal = []
    replica = SimpleNamespace(raft=SimpleNamespace(options=Options(), log=None))
    loop = WorkLoop(replica, Signal(), 0.02, lambda: None, lambda *cause: fatal.append(cause))

    def read(key):
        if key == "unreadable":
            raise StorageError("the disk failed")
        return key

    assert loop.guard_read(read)("readable") == "readable"
    assert fatal == []
    with pytest.raises(Stopping, match="nothing was read"):
        loop.guard_read(read)("unreadable")
    assert fatal == [("the disk failed", 1)]
