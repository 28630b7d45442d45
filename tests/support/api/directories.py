"""Temporary directories for nodes whose disk is not under test."""

from __future__ import annotations

import os
import shutil
import tempfile

_MEMORY = "/dev/shm"  # noqa: S108 - only the parent of a private directory
_MIN_FREE_BYTES = 1 << 30  # a container may have only 64 MiB there


def node_directory() -> tempfile.TemporaryDirectory[str]:
    """Create a directory, in memory if there is space: a node starts there a third cheaper."""
    has_space = os.access(_MEMORY, os.W_OK) and shutil.disk_usage(_MEMORY).free > _MIN_FREE_BYTES
    return tempfile.TemporaryDirectory(prefix="anchor-node-", dir=_MEMORY if has_space else None)
