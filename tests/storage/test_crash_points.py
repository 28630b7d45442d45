"""A directory survives kill -9 at whatever moment, not only at the named ones."""

from __future__ import annotations

import os
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest

from tests.cluster.shims import compile_shim
from tests.storage.crash_points import SCENARIOS

if TYPE_CHECKING:
    from pathlib import Path

# Of some 1,400 moments. ``every=1`` tries all of them, in minutes.
EVERY = 29


@pytest.mark.parametrize(
    ("name", "lacks"),
    [*((name, "") for name in SCENARIOS), ("compact", "links"), ("install", "links")],
)
def test_whatever_is_left_by_a_kill_can_be_opened(tmp_path: Path, name: str, lacks: str) -> None:
    """And has all that was durable. What was interrupted in the making is made anew."""
    shims = [str(compile_shim(name, tmp_path)) for name in ("dies_at", "poor_disk")]
    preload = {"LD_PRELOAD": ":".join(shims), "DISK_LACKS": lacks}
    command = [sys.executable, "-m", "tests.storage.crash_points", name, str(tmp_path), str(EVERY)]
    result = subprocess.run(
        command, env=os.environ | preload, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stdout + result.stderr
