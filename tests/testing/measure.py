"""Measures how long a node takes to become ready, and what a further test costs.

Run ``python -m tests.testing.measure``. With ``ANCHOR_BINARY`` it measures a built file.
"""

from __future__ import annotations

import resource
import statistics
import sys
import time
from pathlib import Path

from anchor.testing.reuse import ReusedCluster


def measure(size, starts, tests):
    """Return the seconds of each start, its CPU seconds, and the seconds of each further test."""
    ready, cpu, further = [], [], []
    for _ in range(starts):
        reused = ReusedCluster(size, Path.cwd())
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        is_last = len(ready) == starts - 1
        for times in [ready] + [further] * (tests if is_last else 0):
            started_at = time.perf_counter()
            with reused.lend() as cluster:
                cluster.client().put("app/flag", "on")
            times.append(time.perf_counter() - started_at)
        reused.close()
        cpu.append(sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before)
    return ready, cpu, further


if __name__ == "__main__":
    for nodes, count in ((1, 5), (3, 3)):
        first, used, later = (1000 * statistics.median(each) for each in measure(nodes, count, 30))
        sys.stdout.write(
            f"{nodes} node(s): first test {first:.0f} ms ({used:.0f} ms of CPU), "
            f"further test {later:.0f} ms\n"
        )
