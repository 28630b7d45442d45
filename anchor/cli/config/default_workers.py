"""Chooses the number of front-end processes when ``--workers`` is not set."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from anchor.system.cgroup_limits import core_count, memory_bytes

if TYPE_CHECKING:
    from anchor.settings import Settings

_LEAST_CORES = 4  # with fewer, the processes would compete for CPU
_MOST = 4
_MEMORY_EACH_BYTES = 512 << 20  # enough that a front-end process's memory is negligible


def workers_of(node: Settings, nodes: int = 1) -> int:
    """Return a node's front-end process count when ``nodes`` nodes share this machine."""
    return as_many_as_make_sense(nodes) if node.workers is None else node.workers


def as_many_as_make_sense(nodes: int, platform: str = sys.platform) -> int:
    """Return the default front-end processes per node when ``nodes`` nodes share this machine."""
    if platform != "linux":
        return 0
    return min(workers_for(core_count() // nodes), memory_bytes() // nodes // _MEMORY_EACH_BYTES)


def workers_for(cores: int) -> int:
    """Return the default for a node with ``cores`` cores and enough memory: half, at most 4."""
    return 0 if cores < _LEAST_CORES else min(cores // 2, _MOST)
