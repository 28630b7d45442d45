"""Keeps the C allocator's memory close to what the process uses. Only glibc needs this.

By default each thread has an arena of its own, and free memory in the middle of an arena never
returns to the system. RocksDB's threads allocate buffers of megabytes for large values, so each
arena grows to its own peak. One shared arena reuses that memory, and a periodic trim returns it.

Mapping each large buffer separately would also bound the memory, but page faults then double the
longest event-loop stall.
"""

from __future__ import annotations

import ctypes
import mmap
import platform
from pathlib import Path

import gevent

from anchor.event_loop import aligned_timers

# Parameters of mallopt(3).
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -3, -8
_MMAP_THRESHOLD_BYTES = 32 << 20  # the largest that glibc accepts
_TRIM_THRESHOLD_BYTES = 64 << 20

CHECK_SECONDS = 0.2
MAX_GROWTH_BYTES = 32 << 20
"""Free memory is returned when the process has grown by this much since the last trim."""
RETAINED_BYTES = 192 << 20
"""Growth up to this much starts no trim: under load the memory would only be faulted in again."""
IDLE_CHECKS = 300
"""A process that has grown is also trimmed at this interval: it may have freed memory since."""


def _is_glibc() -> bool:
    return platform.libc_ver()[0] == "glibc"


def configure() -> None:
    """Use one arena for all threads. Call it before the process starts any."""
    if _is_glibc():
        mallopt = ctypes.CDLL(None).mallopt
        mallopt(_M_ARENA_MAX, 1)
        mallopt(_M_MMAP_THRESHOLD, _MMAP_THRESHOLD_BYTES)
        mallopt(_M_TRIM_THRESHOLD, _TRIM_THRESHOLD_BYTES)


def resident_bytes() -> int:
    """Return the resident set size of this process, or 0 without a ``/proc``."""
    try:
        return int(Path("/proc/self/statm").read_bytes().split()[1]) * mmap.PAGESIZE
    except OSError:
        return 0


def trim_periodically() -> None:
    """Return free memory to the system whenever that is due. Runs in a greenlet of its own."""
    if not _is_glibc():
        return
    malloc_trim = ctypes.CDLL(None).malloc_trim
    initial_bytes = trimmed_bytes = resident_bytes()
    checks = 0
    while True:
        gevent.sleep(aligned_timers.until(CHECK_SECONDS))
        checks += 1
        base_bytes = initial_bytes
        if checks % IDLE_CHECKS:
            base_bytes = max(trimmed_bytes, initial_bytes + RETAINED_BYTES)
        if resident_bytes() > base_bytes + MAX_GROWTH_BYTES:
            gevent.get_hub().threadpool.apply(malloc_trim, (ctypes.c_size_t(0),))
            trimmed_bytes = resident_bytes()
