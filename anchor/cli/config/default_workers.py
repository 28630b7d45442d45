"""Chooses the number of frontend processes when ``--workers`` is not set."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from anchor.system.cgroup_limits import core_count, memory_bytes

if TYPE_CHECKING:
    from anchor.settings import Settings

_MIN_CORES = 4  # with fewer, the processes would compete for CPU
_MAX_WORKERS = 4
_MEMORY_PER_WORKER_BYTES = 512 << 20  # enough that a frontend process's memory is negligible


def worker_count(node: Settings, nodes: int = 1) -> int:
    """Return a node's frontend process count when ``nodes`` nodes share this machine."""
    return default_worker_count(nodes) if node.workers is None else node.workers


def default_worker_count(nodes: int, platform: str = sys.platform) -> int:
    """Return the default frontend processes per node when ``nodes`` nodes share this machine."""
    if platform != "linux":
        return 0
    by_memory = memory_bytes() // nodes // _MEMORY_PER_WORKER_BYTES
    return min(workers_for_cores(core_count() // nodes), by_memory)


def workers_for_cores(cores: int) -> int:
    """Return the default for a node with ``cores`` cores and enough memory: half, at most 4."""
    return 0 if cores < _MIN_CORES else min(cores // 2, _MAX_WORKERS)
