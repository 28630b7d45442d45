"""Runs ``anchor --cluster`` with fake nodes as its children."""

from __future__ import annotations

import os
import sys
from pathlib import Path

from anchor.cli import run
from anchor.cli.serve import local_cluster

FAKE_CHILD = str(Path(__file__).parent / "fake_child.py")

if __name__ == "__main__":
    local_cluster.self_command = lambda: [sys.executable, FAKE_CHILD]
    local_cluster.STOP_SECONDS = float(os.environ.get("FAKE_STOP_SECONDS", "10"))
    from anchor.cli.parse import parse_command_line

    sys.exit(run.execute(parse_command_line(sys.argv[1:], os.environ, "anchor")))
