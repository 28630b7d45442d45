"""Free memory returns to the system."""

from __future__ import annotations

import platform
import subprocess
import sys

import pytest

pytestmark = pytest.mark.system

# Each block that stays allocated keeps the heap from shrinking past the freed blocks before it.
SCRIPT = """
import gevent
from anchor.system import allocator
allocator.RETAINED_BYTES = 0
allocator.configure()
gevent.spawn(allocator.trim_periodically)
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
