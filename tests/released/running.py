"""Runs a command or script with the code of a release, or of this version (``sources=None``)."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from tests.cluster.processes import command
from tests.released.versions import ROOT


def run_subcommand(sources: Path | None, *words: object) -> subprocess.CompletedProcess[bytes]:
    """Run ``anchor WORD…`` and return the completed process."""
    return subprocess.run(
        [*command(sources), *map(str, words)],
        cwd=sources,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        check=False,
    )


def run_script(sources: Path | None, name: str, *arguments: object, stdin: bytes = b"") -> bytes:
    """Run a script of this directory with a version's packages and return its output."""
    done = subprocess.run(
        [sys.executable, "-P", str(Path(__file__).with_name(name)), *map(str, arguments)],
        env=os.environ | {"PYTHONPATH": str(sources or ROOT)},
        input=stdin,
        capture_output=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout
