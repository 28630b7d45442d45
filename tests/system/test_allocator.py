"""Free memory returns to the system, and the memory of the start moves to huge pages."""

from __future__ import annotations

import ctypes
import mmap
import platform
import subprocess
import sys

import pytest

from anchor.system import allocator
from tests.support.cli.processes import ROOT
from tests.support.plugins.tiers import UNSUPPORTED

pytestmark = pytest.mark.system

# Each block that stays allocated keeps the heap from shrinking past the freed blocks before it.
SCRIPT = """
import gevent
from anchor.system import allocator
allocator.RETAINED_BYTES = 0
allocator.configure()
gevent.spawn(allocator.maintain_heap)
gevent.sleep(0)
before = allocator.resident_bytes()
blocks = [b"x" * (1 << 20) for _ in range(100)]
kept = blocks[9::10]
del blocks
assert allocator.resident_bytes() > before + (90 << 20)
while allocator.resident_bytes() > before + (30 << 20):
    gevent.sleep(0.05)
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc is configured")
def test_free_memory_in_the_middle_of_the_heap_is_returned() -> None:
    """It runs in a process of its own, because the settings cannot be undone."""
    subprocess.run([sys.executable, "-c", SCRIPT], check=True, timeout=60)


HUGE_PAGES_SCRIPT = """
import gevent, pathlib
from anchor.system import allocator

def huge_mebibytes():
    rollup = pathlib.Path("/proc/self/smaps_rollup").read_text()
    return int(rollup.partition("AnonHugePages:")[2].split()[0]) >> 10

allocator.RETAINED_BYTES, allocator.IDLE_CHECKS = 0, 6
allocator.configure()
early = [b"x" * (1 << 20) for _ in range(40)]
gevent.spawn(allocator.maintain_heap)
while huge_mebibytes() < 36:
    gevent.sleep(0.05)
before = allocator.resident_bytes()
late = [b"x" * (1 << 20) for _ in range(100)]
kept = early[9::10], late[9::10]
del early, late
while allocator.resident_bytes() > before - (20 << 20):
    gevent.sleep(0.05)
"""


def mapping(mebibytes: int) -> tuple[mmap.mmap, int, int]:
    """Return untouched memory, its first address of a huge page, and the offset of that."""
    memory = mmap.mmap(-1, mebibytes << 20, flags=mmap.MAP_PRIVATE)
    start = ctypes.addressof(ctypes.c_char.from_buffer(memory))
    offset = -start % allocator.HUGE_PAGE_BYTES
    return memory, start + offset, offset


def kernel_collapses() -> bool:
    memory, address, offset = mapping(4)
    memory[offset] = 1
    size = ctypes.c_size_t(allocator.HUGE_PAGE_BYTES)
    return not ctypes.CDLL(None).madvise(ctypes.c_void_p(address), size, allocator._MADV_COLLAPSE)


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc is configured")
def test_the_heap_moves_to_huge_pages_and_is_still_trimmed() -> None:
    if not kernel_collapses():
        pytest.skip(UNSUPPORTED + "MADV_COLLAPSE")
    subprocess.run([sys.executable, "-c", HUGE_PAGES_SCRIPT], check=True, timeout=60)


def test_a_mostly_untouched_range_gets_no_huge_page() -> None:
    memory, address, offset = mapping(8)
    memory.madvise(mmap.MADV_NOHUGEPAGE)  # or a kernel that is set to "always" would fill it
    size = allocator.HUGE_PAGE_BYTES
    memory[offset : offset + size + size // 4] = b"x" * (size + size // 4)
    found = allocator.resident_ranges()
    assert [address + index * size in found for index in range(3)] == [True, False, False]


def test_an_older_kernel_causes_no_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(allocator, "_MADV_COLLAPSE", 9999)  # as unknown here as 25 is there
    memory, address, offset = mapping(4)
    memory[offset] = 1
    allocator.use_huge_pages([address])
    assert memory[offset] == 1


GARBAGE_SCRIPT = """
from anchor.system import allocator
from tests.support.garbage import count_garbage

def maintain():
    allocator.use_huge_pages(allocator.resident_ranges())
    return count_garbage()

maintain()
assert maintain() == {}
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc is configured")
def test_the_move_to_huge_pages_leaves_no_cyclic_garbage() -> None:
    """A node makes it seconds after its start, where another test may be counting garbage."""
    subprocess.run([sys.executable, "-c", GARBAGE_SCRIPT], check=True, timeout=60, cwd=ROOT)
