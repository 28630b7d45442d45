"""``python -m tests.benchmarks.replay``: the time and memory of a restore from an archive.

Each case archives a million puts of 100 bytes to different keys, and runs ``snapshot restore``.
"""

from __future__ import annotations

import argparse
import os
import random
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from anchor.backup.segments import SEGMENT_BYTES
from anchor.fsm import Write
from anchor.fsm.replay import ReplayMachine
from tests.support.backup.replay_archives import Archived

VALUE_BYTES = 100
CHANGES_PER_ENTRY = 1, 100


def build(path: Path, changes: int, per_entry: int) -> None:
    """Write an archive with a segment for every 2 s of 2,000 entries a second, or every 4 MiB."""
    rng = random.Random(0)
    old = Archived(path / "archive")
    old.backup()
    old.machine = ReplayMachine(old.store)  # without a history, it is faster
    for first in range(0, changes, per_entry):
        numbers = (rng.randrange(10**12) for _ in range(per_entry))
        writes = [Write(b"key/%012d" % each, rng.randbytes(VALUE_BYTES)) for each in numbers]
        old.execute(*writes, after_ms=first // per_entry % 2, origin=(1, first + 1))
        is_full = len(old.log) >= min(4000, SEGMENT_BYTES // (per_entry * (VALUE_BYTES + 25)))
        if is_full or first + per_entry >= changes:
            old.segment()
            old.log.clear()
            old.cut = old.position()


def restore(path: Path) -> tuple[float, float, float]:
    """Return the elapsed seconds, the CPU seconds and the peak memory in MB."""
    command = [sys.executable, "-m", "anchor", "snapshot", "restore", str(path / "archive")]
    started = time.monotonic()
    process = subprocess.Popen([*command, "--id=n", f"--dir={path}/new"], stdout=subprocess.DEVNULL)
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    if process.returncode:
        sys.exit("the restore failed")
    return time.monotonic() - started, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1000


def main() -> None:
    """Run the cases and print one line for each."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--changes", type=int, default=1_000_000)
    changes = parser.parse_args().changes
    for per_entry in CHANGES_PER_ENTRY:
        with tempfile.TemporaryDirectory() as directory:
            with ProcessPoolExecutor(1) as pool:  # a child's peak memory starts at its parent's
                pool.submit(build, Path(directory), changes, per_entry).result()
            seconds, cpu_seconds, megabytes = restore(Path(directory))
        print(
            f"{changes} changes, {per_entry} per entry: "
            f"{seconds:.1f} s, {cpu_seconds:.1f} s of CPU, {megabytes:.0f} MB",
            flush=True,
        )


if __name__ == "__main__":
    main()
