"""The databases report a backlog instead of blocking, and know the sizes of large values."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from anchor.node.diskspace.monitor import DirectoryLoad
from tests.storage import hung_syncs
from tests.support.cluster.shims import compile_shim
from tests.support.storage.builders import opened

LARGE = bytes(1 << 20)


@pytest.mark.system
@pytest.mark.parametrize("database", ["log", "state"])
def test_no_call_of_the_event_loop_waits_for_a_hung_sync(tmp_path: Path, database: str) -> None:
    """The binding holds the GIL, so such a call would stop heartbeats and probes."""
    environment = os.environ | {"LD_PRELOAD": str(compile_shim("gated_syncs", tmp_path))}
    command = [sys.executable, "-m", hung_syncs.__name__, str(tmp_path / "data"), database]
    subprocess.run(command, env=environment, check=True, timeout=120)


def test_the_sizes_of_large_values_follow_the_writes(tmp_path: Path) -> None:
    """A value that was deleted or replaced by a small one costs nothing any more."""
    with opened(tmp_path) as directory:
        load = DirectoryLoad(directory)
        keys = [b"a", b"b", b"c", b"d", b"e"]
        directory.state.write({b"k" + key: LARGE for key in keys})
        assert [load.replaced_bytes(key) for key in keys] == [len(LARGE)] * len(keys)
        directory.state.write({b"ka": None, b"kb": b"small"})
        assert [load.replaced_bytes(key) for key in keys[:3]] == [0, 0, len(LARGE)]


def test_the_scrub_finds_the_large_values_after_a_restart(tmp_path: Path) -> None:
    """The sizes are kept in memory only."""
    with opened(tmp_path) as directory:
        directory.state.write({b"ka": LARGE})
    with opened(tmp_path) as directory, closing(directory.scrub()) as scrub:
        while not scrub.step():
            pass
        assert DirectoryLoad(directory).replaced_bytes(b"a") == len(LARGE)
