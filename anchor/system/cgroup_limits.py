"""The CPU and memory available to this process, which a container or service may limit.

The limits come from control groups, version 1 or 2. The tightest limit of the process's own cgroup
and its ancestors applies.
"""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

_GROUPS = Path("/sys/fs/cgroup")
_OWN = Path("/proc/self/cgroup")
_V2 = ""  # the unified hierarchy has no controller name


def core_count() -> int:
    """Return the number of cores that this process can use, at least 1."""
    cores = len(os.sched_getaffinity(0)) if sys.platform == "linux" else os.cpu_count() or 1
    quotas = [*_limits(_V2, "cpu.max"), *_limits("cpu", "cpu.cfs_quota_us", "cpu.cfs_period_us")]
    return max(min([cores, *(quota // period for quota, period in quotas)]), 1)


def memory_bytes() -> int:
    """Return the memory that this process can use."""
    machine = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    limits = [*_limits(_V2, "memory.max"), *_limits("memory", "memory.limit_in_bytes")]
    return min([machine, *(limit for (limit,) in limits)])


def _limits(controller: str, *names: str) -> Iterator[list[int]]:
    """Yield the numbers in these files for each enclosing cgroup that sets a limit.

    "No limit" is ``max`` in version 2. Version 1 uses -1 for CPU and a huge number for memory.
    A container often mounts its own cgroup as the root, so missing directories are skipped.
    """
    own = _own_group(controller)
    for group in (own, *own.parents):
        with suppress(OSError, ValueError):
            directory = _GROUPS / controller / group
            texts = [(directory / name).read_text(encoding="ascii") for name in names]
            numbers = [int(word) for text in texts for word in text.split()]
            if min(numbers) > 0:
                yield numbers


def _own_group(controller: str) -> Path:
    """Return this process's cgroup, relative to the root of the controller's hierarchy."""
    with suppress(OSError, ValueError):
        for line in _OWN.read_text(encoding="utf-8").splitlines():
            _, controllers, group = line.split(":", 2)
            if controller in controllers.split(","):
                return Path(group.lstrip("/"))
    return Path()
