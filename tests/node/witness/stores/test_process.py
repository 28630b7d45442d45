"""The child process keeps hung storage from affecting the node."""

from __future__ import annotations

import os
import signal
from contextlib import suppress
from pathlib import Path

import gevent
import pytest

from anchor.node.witness.stores.interface import WitnessError
from anchor.node.witness.stores.store import MAX_BLOCKED_PROCESSES
from tests.support.cluster.processes import is_running
from tests.support.waiting import run_until

pytestmark = pytest.mark.system


def wait_for_exit(pid):
    run_until(lambda: not is_running(pid), 60)


@pytest.fixture
def running(tmp_path, store):
    opened = store(tmp_path)
    opened.create(b"0")
    return opened, opened._worker._child._pid


def test_the_child_loads_no_node_and_holds_no_file_between_calls(running):
    _, pid = running
    assert sorted(path.name for path in Path(f"/proc/{pid}/fd").iterdir()) == ["0", "1", "2"]
    libraries = Path(f"/proc/{pid}/maps").read_text()
    assert not any(name in libraries for name in ("rocksdict", "gevent", "obstore"))


def test_a_hung_call_blocks_only_its_greenlet_and_the_next_call_works(running, monkeypatch):
    opened, pid = running
    os.kill(pid, signal.SIGSTOP)
    other = gevent.spawn(lambda: None)
    with monkeypatch.context() as patch:
        patch.setattr(opened, "_timeout", 0.01)
        patch.setattr("anchor.node.witness.stores.store._GRACE_SECONDS", 0.01)
        with pytest.raises(WitnessError, match=r"did not respond within 0\.02 s"):
            opened.read()
    assert other.ready()
    wait_for_exit(pid)
    assert opened.read().data == b"0"


def test_a_cancelled_call_leaves_no_response_for_the_next(running):
    opened, _ = running
    reader = gevent.spawn(opened.read)
    gevent.sleep(0)
    reader.kill()
    assert not opened.create(b"1")


def test_a_dead_child_is_replaced(running):
    opened, pid = running
    os.kill(pid, signal.SIGKILL)
    with suppress(WitnessError):  # unless the exit has been noticed already
        opened.read()
    assert opened.read().data == b"0"


def test_closing_ends_the_child_after_the_call_in_progress(running):
    opened, pid = running
    os.kill(pid, signal.SIGSTOP)
    reader = gevent.spawn(opened.read)
    gevent.sleep(0)
    opened.close()
    os.kill(pid, signal.SIGCONT)
    assert reader.get().data == b"0"
    wait_for_exit(pid)
    with pytest.raises(WitnessError, match="closed"):
        opened.read()


def test_children_that_cannot_be_killed_are_bounded_for_each_location(tmp_path, store, monkeypatch):
    class Blocked:
        has_exited = False

        def wait_for_exit(self, _seconds):
            return False

    hung = tmp_path / "hung"
    worker = store(hung)._worker
    blocked = {Blocked(): worker._service for _ in range(MAX_BLOCKED_PROCESSES)}
    monkeypatch.setattr("anchor.system.child_process._exiting", blocked)
    with pytest.raises(WitnessError, match="check the mount"):
        store(hung).read()
    assert store(tmp_path).read() is None
