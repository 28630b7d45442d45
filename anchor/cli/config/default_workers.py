"""How many front processes a node has, where nobody says."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from anchor.system.cgroup_limits import core_count, memory_bytes

if TYPE_CHECKING:
    from anchor.settings import Settings

_LEAST_CORES = 4  # with fewer, they would take from each other what they need
_MOST = 4
_MEMORY_EACH_BYTES = 512 << 20  # so that what they take of it does not matter


def workers_of(node: Settings, nodes: int = 1) -> int:
    """Give how many a node has that shares this machine with others: so many in all."""
    return as_many_as_make_sense(nodes) if node.workers is None else node.workers


def as_many_as_make_sense(nodes: int, platform: str = sys.platform) -> int:
    """Give how many are for each of so many nodes on this machine."""
    if platform != "linux":
        return 0
    return min(workers_for(core_count() // nodes), memory_bytes() // nodes // _MEMORY_EACH_BYTES)


def workers_for(cores: int) -> int:
    """Give how many are for a node with so many cores, and memory enough: half as many."""
    return 0 if cores < _LEAST_CORES else min(cores // 2, _MOST)
