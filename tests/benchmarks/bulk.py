"""``python -m tests.benchmarks.bulk``: keys per second of an import and of an export.

Each run uses a new cluster, because overwriting costs more. The nodes' CPU time per key is printed
too; it is more reliable than the rate on a shared machine.
"""

from __future__ import annotations

import argparse
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from anchor.client import Client
from anchor.client.connections import Request
from anchor.client.download import open_download
from tests.benchmarks.harness.stores import VALUE
from tests.benchmarks.harness.wrk import cpu_seconds
from tests.cluster.processes import Cluster


class Run(NamedTuple):
    """Import and export rates in keys per second, and CPU time per imported key."""

    loaded: float
    exported: float
    load_us: float


def run(lines: bytes, count: int) -> Run:
    """Load all lines into a new cluster, and read them back."""
    with tempfile.TemporaryDirectory() as name:
        cluster = Cluster(Path(name), 3)
        try:
            cluster.start()
            processes = [node.process.pid for node in cluster.nodes if node.process]
            with Client(f"127.0.0.1:{cluster.leader().http_port}", timeout=600) as client:
                before, began = sum(map(cpu_seconds, processes)), time.monotonic()
                client.load(lines)
                load_seconds = time.monotonic() - began
                cpu = sum(map(cpu_seconds, processes)) - before
                began = time.monotonic()
                export = Request("GET", "/kv", headers={"Accept": "application/x-ndjson"})
                with open_download(client, export) as download:
                    read = b"".join(iter(lambda: download.read(1 << 20), b""))
                assert read == lines
                export_seconds = time.monotonic() - began
        finally:
            cluster.kill_all()
    return Run(count / load_seconds, count / export_seconds, 1e6 * cpu / count)


def main() -> int:
    """Print each run, and the medians."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--runs", type=int, default=3)
    arguments = parser.parse_args()
    lines = b"".join(
        b'{"key":"key%09d","value":"%s"}\n' % (number, VALUE.encode())
        for number in range(arguments.keys)
    )
    runs = [run(lines, arguments.keys) for _ in range(arguments.runs)]
    for loaded, exported, load_us in [*runs, Run(*map(statistics.median, zip(*runs, strict=True)))]:
        print(
            f"loaded {loaded:8.0f} keys/s with {load_us:5.1f} us of CPU each, "
            f"exported {exported:8.0f} keys/s",
            flush=True,
        )
    return 0


if __name__ == "__main__":
    sys.exit(main())
