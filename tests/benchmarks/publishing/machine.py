"""Describes the benchmark machine for the manual."""

from __future__ import annotations

import os
import platform
import re
import subprocess
import sys
from pathlib import Path

from anchor.settings import VERSION
from tests.benchmarks.harness.stores import Etcd


def describe() -> str:
    """Return the hardware and the versions of the software involved."""
    cpuinfo = Path("/proc/cpuinfo").read_text()
    is_system_python = sys.base_prefix == "/usr"  # other builds may lack optimizations
    parts = {
        f"{len(os.sched_getaffinity(0))} cores": processor(cpuinfo),
        f"{os.sysconf('SC_PAGE_SIZE') * os.sysconf('SC_PHYS_PAGES') / 2**30:.0f} GiB": "of memory",
        "Linux": ".".join(platform.release().split(".")[:2]),
        "Python": platform.python_version() + (" of the distribution" if is_system_python else ""),
        "anchor": VERSION,
        "etcd": _version(Etcd.program() or "etcd", "--version"),
        "wrk": _version("wrk", "-v"),
    }
    text = ", ".join(f"{name} {what}" for name, what in parts.items() if what)
    return f"{text}; a virtual machine" if "hypervisor" in cpuinfo else text


def processor(cpuinfo: str) -> str:
    """Return the processor's name from ``/proc/cpuinfo``, without trademark signs."""
    found = re.search(r"^model name\s*: (.*)", cpuinfo, re.MULTILINE)
    name = found[1] if found else platform.machine()
    plain = re.sub(r"\((?:R|TM)\)|\b(?:CPU|Processor)\b|@", " ", name, flags=re.IGNORECASE)
    return f"of {' '.join(plain.replace('GHz', ' GHz').split())}"


def _version(*command: str) -> str:
    """Return a program's version, or "" if it is not installed."""
    try:
        text = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    except FileNotFoundError:
        return ""
    found = re.search(r"\d+\.\d+\.\d+", text)
    return found[0] if found else ""
