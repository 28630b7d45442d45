"""``python -m tests.benchmarks.interference``: latency of small writes during a large request.

One client writes a few bytes repeatedly to a single node while large requests run one after
another. ``--against REVISION`` also measures an older version, alternating with this one.
"""

from __future__ import annotations

import argparse
import http.client
import statistics
import sys
import tempfile
import threading
import time
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.client import Client
from tests.cluster.processes import Cluster
from tests.released.versions import sources_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

KEYS = 300_000
NDJSON = "application/x-ndjson"
PAUSE_SECONDS = 0.002
IDLE_SECONDS = 3.0


class Job:
    """A large request. An empty path means an idle period."""

    def __init__(self, name: str, path: str, body: bytes = b"", accept: str = "*/*") -> None:
        self.name = name
        self._path, self._body = path, body
        self._headers = {"Content-Type": NDJSON, "Accept": accept}

    def __call__(self, port: int) -> None:
        """Send the request and read the whole response."""
        if not self._path:
            time.sleep(IDLE_SECONDS)
            return
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=600)
        method = "POST" if self._body else "GET"
        connection.request(method, self._path, self._body or None, self._headers)
        response = connection.getresponse()
        while response.read(1 << 20):
            pass
        assert response.status == 200, response.status
        connection.close()


def lines(*texts: str) -> bytes:
    """Join lines into a request body."""
    return "\n".join(texts).encode()


JOBS = [
    Job("nothing", ""),
    Job("an export of 300,000 small keys", "/kv?prefix=small/", accept=NDJSON),
    Job("an export of 200 values of 1 MiB", "/kv?prefix=large/", accept=NDJSON),
    Job("a listing where 300,000 keys were deleted", "/kv?prefix=gone/&limit=1"),
    Job("a body of 30 MB of empty lines", "/kv", b"\n" * 30_000_000),
    Job(
        "20,000 lines that write one key",
        "/kv",
        lines(*(f'{{"key":"same","value":"{number}"}}' for number in range(20_000))),
    ),
]


def fill(port: int) -> None:
    """Write the data that the jobs read."""
    with Client(f"127.0.0.1:{port}", timeout=600) as client:
        for prefix in ("small", "gone"):
            client.load(lines(*(f'{{"key":"{prefix}/{i:06}","value":"v"}}' for i in range(KEYS))))
        for number in range(200):
            client.put(f"large/{number}", b"v" * (1 << 20))
        client.load(lines(*(f'{{"delete":"gone/{i:06}"}}' for i in range(KEYS))))


@contextmanager
def writing(port: int) -> Iterator[list[float]]:
    """Write in the background during the block, and yield the list of latencies in ms."""
    latencies_ms: list[float] = []
    stopped = threading.Event()

    def write() -> None:
        with Client(f"127.0.0.1:{port}", timeout=60, sessions=False) as client:
            client.put("probe", "v")
            while not latencies_ms or not stopped.wait(PAUSE_SECONDS):
                began = time.perf_counter()
                client.put("probe", "v")
                latencies_ms.append(1000 * (time.perf_counter() - began))

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield latencies_ms
    finally:
        stopped.set()
        writer.join()


def measure(port: int, job: Callable[[int], None]) -> tuple[float, list[float]]:
    """Run a job during the writes, and return its duration and the write latencies."""
    with writing(port) as latencies_ms:
        began = time.perf_counter()
        job(port)
        return time.perf_counter() - began, latencies_ms


def main() -> int:
    """Print a line for each job and version."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--against", metavar="REVISION")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        versions: dict[str, Cluster] = {"this": Cluster(Path(name, "this"), 1)}
        if arguments.against:
            versions["older"] = Cluster(Path(name, "older"), 1)
            versions["older"].nodes[0].sources = sources_of(arguments.against)
        try:
            for version, cluster in versions.items():
                cluster.nodes[0].directory.parent.mkdir(parents=True)
                cluster.start()
                fill(cluster.nodes[0].http_port)
                print(f"{version}: filled", flush=True)
            for job in JOBS:
                for version, cluster in versions.items():
                    seconds, latencies_ms = measure(cluster.nodes[0].http_port, job)
                    print(
                        f"{job.name:42} {version:6} {seconds:6.2f} s; a write "
                        f"takes {statistics.median(latencies_ms):6.1f} ms, "
                        f"{max(latencies_ms):6.1f} at most",
                        flush=True,
                    )
        finally:
            for cluster in versions.values():
                cluster.kill_all()
    return 0


if __name__ == "__main__":
    sys.exit(main())
