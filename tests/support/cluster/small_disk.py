"""Mounts a small file system for a node, and fills it."""

from __future__ import annotations

import shutil
import subprocess
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import TYPE_CHECKING, Any

import pytest

from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cluster.processes import NodeProcess


MIB = 1 << 20


@contextmanager
def mounted(path: Path, *options: str) -> Iterator[None]:
    """Mount a file system at ``path``. Skip the test if that is not permitted."""
    path.mkdir()
    mount = ["mount", *options, str(path)]
    if shutil.which("mount") is None or subprocess.run(mount, check=False).returncode:
        pytest.skip(f"{UNSUPPORTED}cannot mount a file system")
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", str(path)], check=True)


def small_disk(path: Path, size_mib: int) -> AbstractContextManager[None]:
    """Mount a tmpfs at ``path``. A size of 0 means no limit."""
    return mounted(path, "-t", "tmpfs", "-o", f"size={size_mib}m", "tmpfs")


def fill(node: NodeProcess, leave_bytes: int = 0) -> Path:
    """Fill a node's disk, as another program might, and return the filler file.

    The free space never falls below ``leave_bytes``. A running node could measure a lower value,
    and would act on it until its next measurement.
    """
    path = node.directory / "filling"
    with path.open("wb", buffering=0) as file, suppress(OSError):
        while (excess_bytes := shutil.disk_usage(path).free - leave_bytes) > 0:
            file.write(bytes(min(MIB, excess_bytes)))
    return path


def status_of(node: NodeProcess) -> dict[str, Any]:
    """Wait for the node to respond and return its status."""
    return eventually("the node responds", node.status)
