"""Child processes: their input, their descriptors, and that they never block the node."""

from __future__ import annotations

import os
from pathlib import Path

import gevent
import pytest

from anchor.system.child_process import ChildProcess, Worker

pytestmark = pytest.mark.system


def test_slow_reader_does_not_block_the_hub(tmp_path: Path) -> None:
    """The line exceeds the pipe buffer, and is read only after another greenlet has run."""
    path, start_signal = tmp_path / "program.py", tmp_path / "begins"
    path.write_text(
        "import pathlib, sys, time\n"
        f"while not pathlib.Path({str(start_signal)!r}).exists(): time.sleep(0.01)\n"
        "print(len(sys.stdin.readline()))"
    )
    gevent.spawn(start_signal.touch)
    child = ChildProcess(path, b"x" * 200_000 + b"\n", 0)
    assert list(child.lines) == [b"200001"]
    child.terminate()
    assert child.wait_for_exit(10.0)


@pytest.mark.parametrize(("is_background", "increment"), [(False, 0), (True, 10)])
def test_only_a_background_worker_has_a_lower_priority(tmp_path, is_background, increment):
    path = tmp_path / "program.py"
    path.write_text("import json, os; print(json.dumps({'result': os.nice(0)}))")
    worker = Worker("test", path, is_background=is_background)
    niceness = worker.call("run", (), 300.0)
    worker.close()
    assert niceness == min(os.nice(0) + increment, 19)


def test_child_inherits_no_descriptors(tmp_path: Path) -> None:
    """An inherited listening socket would keep the next node from binding its port."""
    path = tmp_path / "program.py"
    path.write_text("import os; print(sorted(map(int, os.listdir('/dev/fd')))[:-1])")
    inherited = os.dup(0)
    os.set_inheritable(inherited, True)
    child = ChildProcess(path, b"\n", 0)
    output = list(child.lines)
    child.terminate()
    os.close(inherited)
    assert output == [b"[0, 1, 2]"]
