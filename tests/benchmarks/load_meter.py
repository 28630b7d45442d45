"""``python -m tests.benchmarks.load_meter``: the CPU time that counting for ``top`` adds.

One real node serves reads of many different keys as fast as it can. It switches counting
on and off several times a second, and the result is the median ratio of the CPU time per request
between neighbouring phases. Run it on an idle Linux machine: samples are taken at a fixed rate, so
a node that gets a quarter of a core spends four times the share of its time on them.
"""

import argparse
import itertools
import os
import select
import socket
import statistics
import struct
import sys
import tempfile
import time
from contextlib import ExitStack
from hashlib import blake2s
from pathlib import Path
from unittest import mock

from hpack import Encoder

PHASE_SECONDS = 0.073  # not in step with the node's periodic tasks
BATCH = 50
KEYS = [b"app/tenant%d/user%d" % (number % 1000, number) for number in range(100_000)]
GRPC_HEADERS = {
    ":method": "POST", ":scheme": "http", ":path": "/etcdserverpb.KV/Range", ":authority": "node",
    "content-type": "application/grpc",
}  # fmt: skip


def phase() -> int:
    return int(time.monotonic() / PHASE_SECONDS)


def counts_in(number: int) -> bool:
    """Choose one phase of each pair at random, so that no periodic disturbance favours either."""
    return number % 2 == blake2s(b"%d" % (number // 2)).digest()[0] % 2


def run_node(*, is_counting: bool) -> int:
    """Run a node that counts in half of the phases. In the others, it takes no samples."""
    from anchor.__main__ import main  # noqa: PLC0415, I001 - first, because it patches for gevent
    from anchor.api.server.dispatch import Dispatcher  # noqa: PLC0415
    from anchor.node.recorders import load_meter  # noqa: PLC0415
    import gevent  # noqa: PLC0415

    def alternate(_dispatcher):
        counting, plain = load_meter.LoadMeter.sample, staticmethod({}.get)
        load_meter.SAMPLES_PER_SECOND /= 2  # The budget refills in the other phases too.
        while True:
            gevent.sleep(PHASE_SECONDS - time.monotonic() % PHASE_SECONDS + 0.001)
            counts = is_counting and counts_in(phase())
            load_meter.LoadMeter.sample = counting if counts else plain

    Dispatcher.refresh_date = alternate  # type: ignore[method-assign, assignment]
    return main()


def http_batches(size: int):
    request = b"GET /kv/%b HTTP/1.1\r\nHost: node\r\nX-Consistency: stale\r\n\r\n"
    return itertools.cycle(
        [b"".join(request % key for key in KEYS[n : n + size]) for n in range(0, len(KEYS), size)]
    )


def frame(kind: int, flags: int, stream: int, content: bytes) -> bytes:
    return struct.pack(">L", len(content))[1:] + struct.pack(">BBL", kind, flags, stream) + content


def grpc_batches(size: int):
    encoder, keys, streams = Encoder(), itertools.cycle(KEYS), itertools.count(1, 2)
    head, later_head = (encoder.encode(GRPC_HEADERS) for _ in range(2))
    frames = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", frame(4, 0, 0, b"")]
    frames.append(frame(8, 0, 0, struct.pack(">L", 2**31 - 2**17)))  # WINDOW_UPDATE
    while True:
        for key, stream in zip(itertools.islice(keys, size), streams, strict=False):
            message = struct.pack(">BLBB", 0, len(key) + 2, 0x0A, len(key)) + key
            frames += frame(1, 4, stream, head), frame(0, 1, stream, message)
            head = later_head
        yield b"".join(frames)
        frames.clear()


# The connections, the requests in flight on each, and what each response contains.
PATHS = {
    "pipelined": (4, BATCH, http_batches, b"HTTP/1.1 200"),
    "concurrent": (64, 1, http_batches, b"HTTP/1.1 200"),
    "grpc": (2, BATCH, grpc_batches, b"app/tenant"),
}


def cpu_nanoseconds(node) -> int:
    files = [Path(f"/proc/{pid}/schedstat") for pid in node._pids()[1:]]
    return sum(int(file.read_text().split()[0]) for file in files)


def measure(node, path: str, seconds: float) -> dict[int, float]:
    """Return the nanoseconds of CPU time per request in each phase."""
    connections, size, batches_of, marker = PATHS[path]
    shared, costs = http_batches(size), {}
    with ExitStack() as stack:
        address = node.host, node.http_port
        socks = [stack.enter_context(socket.create_connection(address)) for _ in range(connections)]
        batches = {
            sock: shared if batches_of is http_batches else batches_of(size) for sock in socks
        }
        received = dict.fromkeys(socks, b"")
        for sock in socks:
            sock.sendall(next(batches[sock]))
        current, served, used_before = phase(), 0, 0
        end = current + seconds / PHASE_SECONDS
        while current < end:
            for sock in select.select(socks, [], [])[0]:
                chunk = sock.recv(1 << 20)
                assert chunk, "the node closed a connection"
                before = received[sock].count(marker)
                received[sock] += chunk
                responses = received[sock].count(marker)
                served += responses - before
                if responses == size:
                    received[sock] = b""
                    sock.sendall(next(batches[sock]))
            if phase() != current:
                used = cpu_nanoseconds(node)
                if served >= 2 * BATCH and 0 < used_before < used:
                    costs[current] = (used - used_before) / served
                current, served, used_before = phase(), 0, used
    return costs


def main() -> None:
    from tests.support.cluster import processes  # noqa: PLC0415 - not in the node

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--paths", nargs="+", choices=PATHS, default=list(PATHS))
    parser.add_argument("--seconds", type=float, default=60, help="for each path")
    parser.add_argument("--control", action="store_true", help="never count, to show the noise")
    arguments = parser.parse_args()
    os.environ["TEST_FORK"] = "0"
    start = f"exit(run_node(is_counting={not arguments.control}))"
    launcher = [sys.executable, "-c", f"from {__spec__.name} import run_node; {start}"]
    for path in arguments.paths:
        with (
            tempfile.TemporaryDirectory() as directory,
            mock.patch.object(processes, "command", return_value=launcher),
            processes.running_cluster(Path(directory), 1) as cluster,
        ):
            (node,) = cluster.nodes
            lines = b"".join(b'{"key": "%b", "value": "%b"}\n' % (key, b"x" * 100) for key in KEYS)
            headers = {"Content-Type": "application/x-ndjson"}
            assert node.request("POST", "/kv", lines, headers)[0] == 200
            assert node.request("POST", "/txn", b"{}")[0] == 200  # enables revisions
            started = cpu_nanoseconds(node)
            costs = measure(node, path, arguments.seconds)
            cores = (cpu_nanoseconds(node) - started) / 1e9 / arguments.seconds
        after_burst = sorted(costs)[20:]
        pairs = [n for n in after_burst if counts_in(n) and n ^ 1 in costs]
        added = sorted(costs[n] / costs[n ^ 1] - 1 for n in pairs)
        # A distribution-free 95% confidence interval of the median.
        low, high = (added[round(len(added) / 2 + side * len(added) ** 0.5)] for side in (-1, 1))
        print(
            f"{path:<10}  {statistics.median(costs.values()) / 1000:5.1f} µs per request on "
            f"{cores:.2f} cores, "
            f"{statistics.median(added):+.1%} for counting ({low:+.1%} to {high:+.1%})"
        )


if __name__ == "__main__":
    main()
