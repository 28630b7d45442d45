"""The memory available to this process, which a container or service may limit.

The limits come from control groups, version 1 or 2. The tightest limit of the process's own cgroup
and its ancestors applies.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

_GROUPS = Path("/sys/fs/cgroup")
_OWN = Path("/proc/self/cgroup")
_V2 = ""  # the unified hierarchy has no controller name


def memory_bytes() -> int:
    """Return the memory that this process can use."""
    machine = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    limits = [*_limits(_V2, "memory.max"), *_limits("memory", "memory.limit_in_bytes")]
    return min([machine, *limits])


def _limits(controller: str, name: str) -> Iterator[int]:
    """Yield the number in this file for each enclosing cgroup that sets a limit.

    "No limit" is ``max`` in version 2 and a huge number in version 1. A container often mounts its
    own cgroup as the root, so missing directories are skipped.
    """
    own = _own_group(controller)
    for group in (own, *own.parents):
        with suppress(OSError, ValueError):
            limit = int((_GROUPS / controller / group / name).read_text(encoding="ascii"))
            if limit > 0:
                yield limit


def _own_group(controller: str) -> Path:
    """Return this process's cgroup, relative to the root of the controller's hierarchy."""
    with suppress(OSError, ValueError):
        for line in _OWN.read_text(encoding="utf-8").splitlines():
            _, controllers, group = line.split(":", 2)
            if controller in controllers.split(","):
                return Path(group.lstrip("/"))
    return Path()
