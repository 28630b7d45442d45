"""Keeps the disks of a long run apart from those of other tests on the same machine.

A new mount namespace copies every mount, and a disk cannot be remounted after a power cut while a
copy of its mount exists. The Kubernetes and packaging tests keep such namespaces for minutes.
"""

from __future__ import annotations

import ctypes
import os
from contextlib import suppress
from pathlib import Path

from tests.support.cluster.loop_disk import run

CLONE_NEWNS = 0x20000


def isolate_mounts() -> None:
    """Move the calling thread, and all that it starts later, into a mount namespace of its own."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS) != 0:
        raise OSError(ctypes.get_errno(), f"unshare: {os.strerror(ctypes.get_errno())}")
    run("mount", "--make-rprivate", "/")
    # Drop this namespace's copies of the disks of other tests, whose own mounts are not affected.
    for line in Path("/proc/thread-self/mounts").read_text().splitlines():
        device, path = line.split()[:2]
        with suppress(FileNotFoundError):  # it is not a loop device
            image = Path(f"/sys/block/{Path(device).name}/loop/backing_file").read_text()
            if image.strip() == f"{path}.disk":
                run("umount", "--lazy", path)
