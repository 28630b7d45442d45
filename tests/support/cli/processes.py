"""Runs the program as a process, as a user would."""

from __future__ import annotations

import os
import pty
import select
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from tests.support.cluster import forking

ROOT = Path(__file__).resolve().parents[3]

COMMAND = [sys.executable, "-m", "anchor"]


def environment(**extra: str) -> dict[str, str]:
    """Return the environment with no ``ANCHOR_*`` variables except ``extra``."""
    inherited = {
        name: value for name, value in os.environ.items() if not name.startswith("ANCHOR_")
    }
    return {**inherited, "PYTHONPATH": str(ROOT), **extra}


def run(
    *arguments: str | bytes, stdin: bytes | None = None, cwd: Path | None = None, **environ: str
) -> subprocess.CompletedProcess[bytes]:
    """Run the program and wait for it to exit. It is forked if possible."""
    return forking.run(
        [*COMMAND, *map(os.fsdecode, arguments)],
        input=stdin,
        stdin=subprocess.DEVNULL if stdin is None else None,
        capture_output=True,
        timeout=60,
        cwd=cwd,
        env=environment(**environ),
        check=False,
    )


def read_until(descriptor, text):
    seen = b""
    while not seen.endswith(text.encode()):
        assert select.select([descriptor], [], [], 60)[0], seen
        byte = os.read(descriptor, 1)
        assert byte, seen
        seen += byte
    return seen.decode()


def read_to_end(terminal):
    """Read a terminal whose other end is closed. One read may return only a part of the output."""
    shown = b""
    with suppress(OSError):
        while chunk := os.read(terminal, 9000):
            shown += chunk
    return shown


def on_terminal(endpoint, directory, *words):
    terminal, child_end = pty.openpty()
    with os.fdopen(terminal, "rb", buffering=0) as screen, os.fdopen(child_end, "wb") as output:
        result = subprocess.run(
            [*COMMAND, *words, "--endpoints", endpoint],
            stdout=output, stderr=output, cwd=directory, env=environment(), check=False,
        )  # fmt: skip
        output.close()
        return result.returncode, read_to_end(screen.fileno()).decode()
