"""Child processes: their input, their descriptors, and that they never block the node."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import gevent
import pytest

from anchor.node.backups import subprocess_io as program_module
from anchor.node.backups.subprocess_io import ChildProcess

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture(autouse=True)
def _ordinary_priority(monkeypatch: pytest.MonkeyPatch) -> None:
    """The lowest priority would starve the child during a test run."""
    monkeypatch.setattr(program_module, "PRIORITY", 0)


def test_who_is_slow_to_read_holds_nobody_up(tmp_path: Path) -> None:
    """The line exceeds the pipe buffer, and is read only after another greenlet has run."""
    path, begins = tmp_path / "program.py", tmp_path / "begins"
    path.write_text(
        "import pathlib, sys, time\n"
        f"while not pathlib.Path({str(begins)!r}).exists(): time.sleep(0.01)\n"
        "print(len(sys.stdin.readline()))"
    )
    gevent.spawn(begins.touch)
    program = ChildProcess(path, b"x" * 200_000 + b"\n")
    assert list(program.lines(60.0)) == [b"200001"]
    program.terminate()
    assert program.wait_for_exit(10.0)


def test_it_has_none_of_our_files(tmp_path: Path) -> None:
    """An inherited listening socket would keep the next node from binding its port."""
    path = tmp_path / "program.py"
    path.write_text("import os; print(sorted(map(int, os.listdir('/dev/fd')))[:-1])")
    inherited = os.dup(0)
    os.set_inheritable(inherited, True)
    program = ChildProcess(path, b"\n")
    said = list(program.lines(60.0))
    program.terminate()
    os.close(inherited)
    assert said == [b"[0, 1, 2]"]
