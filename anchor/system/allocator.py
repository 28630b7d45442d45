"""Keeps the heap close to what the process uses, and in huge pages. This needs glibc on Linux.

By default each thread has an arena of its own, and free memory in the middle of an arena never
returns to the system. RocksDB's threads allocate buffers of megabytes for large values, so each
arena grows to its own peak. One shared arena reuses that memory, and a periodic trim returns it.

Mapping each large buffer separately would also bound the memory, but page faults then double the
longest event-loop stall.

A request that arrives alone touches hundreds of pages that the processor's TLB no longer maps. Huge
pages save most of those lookups. They are used only for the memory that is resident after the
start, which holds the Python code. For later allocations they gave no further gain, and would bring
back memory that a trim has returned.

A follower with huge pages took 0.90 to 0.99 of the CPU time of one without them in the same
cluster, and 0.94 on average. To measure it again, commit a version without the call of
``use_huge_pages``, and run ``python -m tests.benchmarks put-1 --against COMMIT``.
"""

from __future__ import annotations

import ctypes
import mmap
import platform
from array import array
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

import gevent

from anchor.event_loop import aligned_timers

if TYPE_CHECKING:
    from collections.abc import Iterator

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

_MADV_COLLAPSE = 25  # since Linux 6.1; an older kernel rejects it
_PRESENT = 1 << 63  # in an entry of /proc/self/pagemap
HUGE_PAGE_BYTES = 2 << 20
COLLAPSE_CHECK = 5
"""This check creates the huge pages."""
RESIDENT_SHARE = 0.5
"""How much of a range must be resident to become a huge page."""


def _is_glibc() -> bool:
    return platform.libc_ver()[0] == "glibc"


@cache
def _libc() -> ctypes.CDLL:
    """Return the one handle of the C library, because a discarded handle is cyclic garbage."""
    return ctypes.CDLL(None)


def configure() -> None:
    """Use one arena for all threads. Call it before the process starts any."""
    if _is_glibc():
        mallopt = _libc().mallopt
        mallopt(_M_ARENA_MAX, 1)
        mallopt(_M_MMAP_THRESHOLD, _MMAP_THRESHOLD_BYTES)
        mallopt(_M_TRIM_THRESHOLD, _TRIM_THRESHOLD_BYTES)


def resident_bytes() -> int:
    """Return the resident set size of this process, or 0 without a ``/proc``."""
    try:
        return int(Path("/proc/self/statm").read_bytes().split()[1]) * mmap.PAGESIZE
    except OSError:
        return 0


def resident_ranges() -> list[int]:
    """Return the addresses of the possible huge pages of which enough is resident.

    ``mincore`` would be simpler, but systemd's filter ``@system-service`` denies it.
    """
    addresses, pages = [], HUGE_PAGE_BYTES // mmap.PAGESIZE
    with suppress(OSError), Path("/proc/self/pagemap").open("rb", buffering=0) as page_map:
        for address in _anonymous_ranges():
            page_map.seek(8 * (address // mmap.PAGESIZE))
            entries = array("Q", page_map.read(8 * pages))
            if sum(entry >= _PRESENT for entry in entries) >= RESIDENT_SHARE * pages:
                addresses.append(address)
    return addresses


def use_huge_pages(addresses: list[int]) -> None:
    """Turn these ranges into huge pages, where the kernel can. Blocking, GIL released.

    Other threads wait only while the kernel copies one range.
    """
    madvise = _libc().madvise
    for address in addresses:
        madvise(ctypes.c_void_p(address), ctypes.c_size_t(HUGE_PAGE_BYTES), _MADV_COLLAPSE)


def _anonymous_ranges() -> Iterator[int]:
    """Yield the address of each huge page that fits into a writable mapping without a file."""
    for line in Path("/proc/self/maps").read_bytes().splitlines():
        span, permissions, _, _, inode, *_ = line.split()
        if permissions == b"rw-p" and inode == b"0":
            start, end = (int(each, 16) for each in span.split(b"-"))
            first = start + -start % HUGE_PAGE_BYTES
            yield from range(first, end - HUGE_PAGE_BYTES + 1, HUGE_PAGE_BYTES)


def maintain_heap() -> None:
    """Return free memory and create huge pages whenever that is due. Runs in its own greenlet."""
    if not _is_glibc():
        return
    malloc_trim, in_thread = _libc().malloc_trim, gevent.get_hub().threadpool.apply
    initial_bytes = trimmed_bytes = resident_bytes()
    checks = 0
    while True:
        gevent.sleep(aligned_timers.until(CHECK_SECONDS))
        checks += 1
        base_bytes = initial_bytes
        if checks % IDLE_CHECKS:
            base_bytes = max(trimmed_bytes, initial_bytes + RETAINED_BYTES)
        if resident_bytes() > base_bytes + MAX_GROWTH_BYTES:
            in_thread(malloc_trim, (ctypes.c_size_t(0),))
            trimmed_bytes = resident_bytes()
        if checks == COLLAPSE_CHECK:
            in_thread(use_huge_pages, (in_thread(resident_ranges),))
