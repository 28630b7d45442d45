"""A pytest plugin that keeps the ``tmp_path`` of cluster tests in memory, if the caller wants that.

``TEST_MEMORY_DIRECTORY`` names a directory on a tmpfs. A replicated write then takes a fifth less
CPU time, and no test waits for the syncs of another. Tests of the storage stay on the disk.
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

VARIABLE = "TEST_MEMORY_DIRECTORY"
IN_MEMORY = ("tests/cluster/", "tests/compatibility/", "tests/etcd/", "tests/released/")
ON_DISK = ("tests/cluster/storage/", "tests/compatibility/patroni/")


@pytest.fixture
def tmp_path(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Path]:
    """Replaces pytest's fixture. A directory in memory is deleted even if the test fails."""
    memory, test = os.environ.get(VARIABLE), request.node.nodeid
    if not memory or not test.startswith(IN_MEMORY) or test.startswith(ON_DISK):
        yield tmp_path
        return
    with tempfile.TemporaryDirectory(dir=memory, ignore_cleanup_errors=True) as parent:
        path = Path(parent, tmp_path.name)  # a node's log is written beside its directory
        path.mkdir(mode=0o700)
        yield path
