"""A directory survives kill -9 before any file change, not only at the named failpoints."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.storage.crash_points import SCENARIOS
from tests.support.cluster.shims import compile_shim

# Of about 2,000 crash points. ``EVERY = 1`` tries all of them, which takes minutes.
EVERY = 29


@pytest.mark.system
@pytest.mark.parametrize(
    ("name", "lacks"),
    [*((name, "") for name in SCENARIOS), ("compact", "links"), ("install", "links")],
)
def test_durable_data_survives_any_kill(tmp_path: Path, name: str, lacks: str) -> None:
    shims = [str(compile_shim(name, tmp_path)) for name in ("dies_at", "poor_disk")]
    preload = {"LD_PRELOAD": ":".join(shims), "DISK_LACKS": lacks}
    command = [sys.executable, "-m", "tests.storage.crash_points", name, str(tmp_path), str(EVERY)]
    result = subprocess.run(
        command, env=os.environ | preload, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stdout + result.stderr
