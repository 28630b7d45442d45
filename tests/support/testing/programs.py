"""Runs Python programs that use ``anchor.testing``, and finds the processes that they start."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from tests.support.cluster.processes import children_of

ROOT = Path(__file__).resolve().parents[3]
PYTEST = ["-m", "pytest", "-p", "anchor.testing.plugin", "-p", "no:cacheprovider", "-W", "error"]


def python(directory, *arguments, **variables):
    """Start Python in a directory, whose subdirectory ``tmp`` receives its temporary files."""
    (directory / "tmp").mkdir(exist_ok=True)
    inherited = {k: v for k, v in os.environ.items() if not k.startswith("PYTEST_")}
    environment = {
        **inherited,
        "PYTHONPATH": str(ROOT),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "TMPDIR": str(directory / "tmp"),
        **variables,
    }
    return subprocess.Popen(
        [sys.executable, *map(str, arguments)],
        cwd=directory,
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    )


def output_of(process, status=0):
    output = process.communicate()[0]
    assert process.returncode == status, output
    return output


def supervisor_of(pid):
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])


def processes_of(pid):
    """Return a node's supervisor and its descendants."""
    return [supervisor_of(pid), pid, *children_of(pid)]


def script(path, body):
    """Write a shell script that stands in for the server."""
    path.write_text(f"#!/bin/sh\n{body}\n")
    path.chmod(0o755)
    return path
