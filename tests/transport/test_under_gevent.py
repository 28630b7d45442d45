"""Runs the tests that need a real transport in a process that gevent has patched."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from gevent import monkey

from tests.support.priority import prioritize
from tests.transport.on_gevent import ON_GEVENT

HERE = Path(__file__).parent
RUNS_PATCHED = monkey.is_module_patched("socket")
SLOW = "test_failure_detection.py"


@pytest.mark.system
@pytest.mark.long
@pytest.mark.skipif(RUNS_PATCHED, reason="this is the run on gevent")
@pytest.mark.parametrize(
    "names", [[SLOW], [name for name in ON_GEVENT if name != SLOW]], ids=["failures", "others"]
)
def test_gevent_tests_pass_in_a_patched_process(names: list[str], tmp_path: Path) -> None:
    """See ``python -m tests.transport.patched``."""
    # Without --basetemp, pytest deletes the files of earlier runs. gevent defers ``os.close``, so a
    # large tree would use up the file descriptors.
    arguments = ["-q", "-p", "no:xdist", "-p", "no:cacheprovider", f"--basetemp={tmp_path}"]
    with subprocess.Popen(
        [sys.executable, "-m", "tests.transport.patched", *arguments, *(HERE / n for n in names)],
        cwd=HERE.parent.parent,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as process:
        # One process runs both members and the link between them, with timeouts of 0.4 s. While it
        # waits for the CPU, the link delivers nothing, which the members must treat as an outage.
        prioritize(process.pid)
        try:
            output, _ = process.communicate(timeout=600)
        finally:
            process.kill()
    assert process.returncode == 0, output
