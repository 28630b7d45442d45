"""Describes the benchmark machine for the manual."""

from __future__ import annotations

import os
import platform
import re
import sys
from pathlib import Path


def describe() -> str:
    """Return the hardware and the versions of Linux and Python."""
    cpuinfo = Path("/proc/cpuinfo").read_text()
    kind = "virtual cores" if "hypervisor" in cpuinfo else "cores"
    memory_bytes = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    linux = ".".join(platform.release().split(".")[:2])
    return (
        f"{len(os.sched_getaffinity(0))} {kind} of {_processor(cpuinfo)} with "
        f"{memory_bytes / 2**30:.0f} GiB of memory, Linux {linux} and "
        f"{_python_builder()}Python {platform.python_version()}"
    )


def _python_builder() -> str:
    """Name the source of an optimized Python. Others, such as pyenv's, may be slower."""
    if "conda-forge" in sys.version:
        return "conda-forge's "
    return "the distribution's " if sys.base_prefix == "/usr" else ""


def _processor(cpuinfo: str) -> str:
    """Return the processor's name from ``/proc/cpuinfo``, without trademark signs."""
    found = re.search(r"^model name\s*: (.*)", cpuinfo, re.MULTILINE)
    name = found[1] if found else platform.machine()
    plain = re.sub(r"\((?:R|TM)\)|\b(?:CPU|Processor)\b|@", " ", name, flags=re.IGNORECASE)
    return " ".join(plain.replace("GHz", " GHz").split())
