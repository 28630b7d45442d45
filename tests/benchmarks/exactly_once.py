"""``python -m tests.benchmarks.exactly_once``: the cost of exactly-once writes.

Writes in sessions (one per client), and then writes with idempotency keys, are compared with plain
writes on the same connections. The kinds alternate in short rounds, so that both see the disk's
fast and slow periods. Several clusters are measured in sequence, because no two perform quite
alike. Set FILE_UNDER_TEST to measure a built file.
"""

from __future__ import annotations

import argparse
import http.client
import json
import random
import sys
import tempfile
from collections import deque
from itertools import islice
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING, NamedTuple

from tests.benchmarks.harness.cases import KEYS
from tests.benchmarks.harness.keepalive import Clients
from tests.benchmarks.harness.stores import VALUE, Anchor
from tests.benchmarks.harness.wrk import LoadResult, cpu_seconds

if TYPE_CHECKING:
    from collections.abc import Iterator

KINDS = ("session", "key")  # in this order, because stored idempotency keys slow later runs
PREBUILT_PER_SECOND = 400  # requests per client and second

_PUT = b"PUT /kv/key%%d HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: %d\r\n%%b\r\n%b" % (
    len(VALUE),
    VALUE.encode(),
)


def open_sessions(url: str, count: int) -> list[str]:
    """Open sessions on a node and return their IDs."""
    connection = http.client.HTTPConnection(url.removeprefix("http://"))
    sessions = []
    for _ in range(count):
        connection.request("POST", "/sessions")
        response = connection.getresponse()
        assert response.status == 201, response.status
        sessions.append(str(json.loads(response.read())["session"]))
    connection.close()
    return sessions


def requests_of(kind: str, session: str, seed: int) -> Iterator[bytes]:
    """Yield one client's endless sequence of writes."""
    keys = random.Random(f"{kind} {seed}")  # each kind uses its own key sequence
    sequence = 0
    fields = b""
    while True:
        sequence += 1
        if kind == "session":
            fields = b"X-Session: %b\r\nX-Sequence: %d\r\nX-Acked: %d\r\n" % (
                session.encode(), sequence, sequence - 1,
            )  # fmt: skip
        elif kind == "key":
            fields = b"Idempotency-Key: %d-%d\r\n" % (seed, sequence)
        yield _PUT % (int(keys.random() * KEYS), fields)


class RequestBuffer:
    """Builds requests in advance, because the clients share the CPU with the nodes."""

    def __init__(self, requests: Iterator[bytes]) -> None:
        self._requests = requests
        self._ready: deque[bytes] = deque()

    def fill(self, count: int) -> None:
        """Build requests until ``count`` are ready."""
        self._ready.extend(islice(self._requests, max(0, count - len(self._ready))))

    def __iter__(self) -> Iterator[bytes]:
        return self

    def __next__(self) -> bytes:
        return self._ready.popleft() if self._ready else next(self._requests)


class Round(NamedTuple):
    """One round of one kind. Unlike the rate, CPU time does not depend on other load."""

    load: LoadResult
    cpu_seconds: float  # summed over the three nodes


class Total(NamedTuple):
    """All rounds of one kind on one cluster."""

    rate: float
    p50_ms: float
    p99_ms: float
    cpu_us: float  # per write

    @classmethod
    def of(cls, turns: list[Round]) -> Total:
        """Sum the rounds. The latencies are the medians over the rounds."""
        loads = [turn.load for turn in turns]
        requests = sum(each.requests for each in loads)
        return cls(
            requests / sum(each.requests / each.rate for each in loads),
            median(each.p50_ms for each in loads),
            median(each.p99_ms for each in loads),
            1e6 * sum(turn.cpu_seconds for turn in turns) / requests,
        )


def measure(store: Anchor, arguments: argparse.Namespace) -> dict[str, tuple[Total, Total]]:
    """Compare each kind with plain writes, on a cluster that was just started."""
    store.load(0, KEYS)  # otherwise later rounds would see more keys
    url, count = store.urls()[0], arguments.clients
    clients = Clients(url, count)
    sessions = open_sessions(url, count)
    requests = {
        kind: [
            RequestBuffer(requests_of(kind, session, seed)) for seed, session in enumerate(sessions)
        ]
        for kind in ("plain", *KINDS)
    }

    def run_round(kind: str) -> Round:
        for each in requests[kind]:
            each.fill(int(PREBUILT_PER_SECOND * arguments.seconds))
        before = sum(map(cpu_seconds, store.node_processes()))
        load = clients.run(requests[kind], arguments.seconds)
        return Round(load, sum(map(cpu_seconds, store.node_processes())) - before)

    found = {}
    for kind in KINDS:
        turns: dict[str, list[Round]] = {"plain": [], kind: []}
        for number in range(arguments.turns):
            # Alternate which kind goes first.
            for each in ("plain", kind) if number % 2 else (kind, "plain"):
                turns[each].append(run_round(each))
        found[kind] = Total.of(turns["plain"]), Total.of(turns[kind])
    clients.close()
    return found


def report(kind: str, totals: list[tuple[Total, Total]]) -> None:
    """Print the medians over all clusters, and the ratios to plain writes."""
    rates = sorted(total.rate / plain.rate for plain, total in totals)
    costs = [total.cpu_us / plain.cpu_us for plain, total in totals]
    for name, position in (("plain", 0), (kind, 1)):
        print(
            f"{name:8} {median(pair[position].rate for pair in totals):6.0f}/s  "
            f"p50 {median(pair[position].p50_ms for pair in totals):6.2f} ms  "
            f"p99 {median(pair[position].p99_ms for pair in totals):6.2f} ms  "
            f"CPU {median(pair[position].cpu_us for pair in totals):4.0f} us a write"
        )
    print(
        f"  ratio: rate {median(rates):.3f} ({rates[0]:.3f} to {rates[-1]:.3f}), "
        f"CPU {median(costs):.3f}"
    )


def main() -> int:
    """Measure some clusters, and print medians and ratios."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clusters", type=int, default=7)
    parser.add_argument("--turns", type=int, default=60, help="rounds per kind and cluster")
    parser.add_argument("--seconds", type=float, default=0.15, help="per round")
    parser.add_argument("--clients", type=int, default=64)
    arguments = parser.parse_args()
    clusters = []
    for _ in range(arguments.clusters):
        with tempfile.TemporaryDirectory() as name:
            store = Anchor(Path(name))
            try:
                store.start()
                clusters.append(measure(store, arguments))
            finally:
                store.stop()
    for kind in KINDS:
        report(kind, [cluster[kind] for cluster in clusters])
    return 0


if __name__ == "__main__":
    sys.exit(main())
