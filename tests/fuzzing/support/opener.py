"""The client of the helper process that opens data directories and may crash doing so."""

from __future__ import annotations

import json
import os
import select
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from tests.fuzzing.target import Finding

ROOT = Path(__file__).parents[3]
TIMEOUT_SECONDS = 50


class Opener:
    """Starts the helper process on demand, and again after it has died."""

    def __init__(self) -> None:
        self._process: subprocess.Popen[str] | None = None

    def open(self, path: Path, *, install: bool = False) -> Mapping[str, str]:
        """Open a directory in the helper, and optionally install the snapshot in it.

        Raises Finding if the helper dies or hangs.
        """
        process = self._process = self._process or _start_helper()
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.write(f"{'install' if install else 'open'} {path}\n")
        process.stdin.flush()
        readable, _, _ = select.select([process.stdout], [], [], TIMEOUT_SECONDS)
        line = process.stdout.readline() if readable else ""
        if not line:
            process.kill() if not readable else process.wait()
            self.close()
            raise Finding(f"the process that opened it ended with {process.returncode}")
        result: dict[str, str] = json.loads(line)
        return result

    def close(self) -> None:
        """Stop the helper process."""
        process, self._process = self._process, None
        if process is not None:
            process.communicate()


def _start_helper() -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-m", "tests.fuzzing.support.opener_process"],
        cwd=ROOT,
        env=os.environ | {"PYTHONPATH": os.pathsep.join([str(ROOT), *sys.path])},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
