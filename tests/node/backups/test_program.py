"""Programs beside a node: what they are told, and that they never hold it up."""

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
    """Other tests would go first."""
    monkeypatch.setattr(program_module, "PRIORITY", 0)


def test_who_is_slow_to_read_holds_nobody_up(tmp_path: Path) -> None:
    """A line may be longer than a pipe takes; here nobody reads it before another greenlet ran."""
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
    """A listening socket that lived on with it would keep the next node from its port."""
    path = tmp_path / "program.py"
    path.write_text("import os; print(sorted(map(int, os.listdir('/dev/fd')))[:-1])")
    inherited = os.dup(0)
    os.set_inheritable(inherited, True)
    program = ChildProcess(path, b"\n")
    said = list(program.lines(60.0))
    program.terminate()
    os.close(inherited)
    assert said == [b"[0, 1, 2]"]
