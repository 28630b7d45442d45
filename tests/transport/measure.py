"""Compares the cost of a peer message with grpcio: ``python -m tests.transport.measure``.

"bare" is an echo stream on grpcio with native threads. "ours" is an append and its acknowledgement
through the whole transport on gevent. Each uses a client and a server process. The two kinds
alternate to even out machine noise, and the medians are printed.
"""

from __future__ import annotations

import os
import queue
import subprocess
import sys
import time
from concurrent import futures
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING, Any

import grpc

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.raft.messages import Message

ROUNDS = 7
MESSAGES = 1000
BODY = b"x" * 160
METHOD = "/bare.Stream/Echo"


def echo(requests: Iterator[bytes], _context: grpc.ServicerContext) -> Iterator[bytes]:
    """Echo each message."""
    yield from requests


def serve_bare() -> None:
    """Run the grpcio server until stdin is closed."""
    server = grpc.server(futures.ThreadPoolExecutor(4))
    handler = grpc.stream_stream_rpc_method_handler(echo)
    service = grpc.method_handlers_generic_handler("bare.Stream", {"Echo": handler})
    server.add_generic_rpc_handlers((service,))
    print(server.add_insecure_port("127.0.0.1:0"), flush=True)
    server.start()
    sys.stdin.read()


def serve_ours() -> None:
    """Run a follower that acknowledges appends, until stdin is closed."""
    import gevent  # noqa: PLC0415 - only here

    from anchor.raft.configuration import Member  # noqa: PLC0415 - after the patching
    from tests.support.transport.harness import Network, acknowledge, incarnation_of  # noqa: PLC0415 - the same

    net = Network()
    node = net.add("b")
    node.transport.set_members([Member("a", "127.0.0.1:1", "", incarnation_of("a"))])

    def on_message(message: Message) -> None:
        node.transport.send([acknowledge(message)])

    node.on_message = on_message
    print(node.transport.port, flush=True)
    gevent.get_hub().threadpool.apply(sys.stdin.read)


def bare(port: int) -> Callable[[], None]:
    """Return a function that does one round trip on a grpcio stream."""
    requests: queue.SimpleQueue[bytes] = queue.SimpleQueue()
    stream = grpc.insecure_channel(f"127.0.0.1:{port}").stream_stream(METHOD, bytes, bytes)
    responses: Any = stream(iter(requests.get, None))

    def exchange() -> None:
        requests.put(BODY)
        next(responses)

    return exchange


def ours(port: int) -> Callable[[], None]:
    """Return a function that sends one append and waits for its response."""
    from gevent.event import Event  # noqa: PLC0415 - only here

    from tests.support.transport.harness import Network, append  # noqa: PLC0415 - after the patching

    net = Network()
    node = net.add("a")
    net.add_remote("b", port)
    net.share_members()
    responded = Event()
    index = 0

    def on_message(_message: Message) -> None:
        responded.set()

    node.on_message = on_message

    def exchange() -> None:
        nonlocal index
        responded.clear()
        node.transport.send([append("a", "b", index, (BODY[:60],))])
        index += 1
        responded.wait(5)

    return exchange


def run_rounds(exchange: Callable[[], None]) -> None:
    """Run one round per line of stdin, and print its microseconds per message."""
    for _ in sys.stdin:
        started = time.perf_counter()
        for _ in range(MESSAGES):
            exchange()
        print((time.perf_counter() - started) / MESSAGES * 1e6, flush=True)


class Pair:
    """The client and server processes of one kind."""

    def __init__(self, kind: str) -> None:
        self._server = self._start("serve", kind)
        self._client = self._start("client", kind, self._line(self._server))

    @staticmethod
    def _start(*arguments: str) -> subprocess.Popen[str]:
        command = [sys.executable, "-m", "tests.transport.measure", *arguments]
        return subprocess.Popen(command, stdin=-1, stdout=-1, text=True)

    @staticmethod
    def _line(process: subprocess.Popen[str]) -> str:
        assert process.stdout is not None
        return process.stdout.readline().strip()

    def round(self) -> tuple[float, float]:
        """Run a round. Return the latency and the CPU time of both sides, in µs per message."""
        before = self._cpu_seconds()
        assert self._client.stdin is not None
        self._client.stdin.write("\n")
        self._client.stdin.flush()
        elapsed_us = float(self._line(self._client))
        return elapsed_us, (self._cpu_seconds() - before) / MESSAGES * 1e6

    def _cpu_seconds(self) -> float:
        ticks = 0
        for process in (self._server, self._client):
            text = Path(f"/proc/{process.pid}/stat").read_text(encoding="ascii")
            fields = text.rpartition(")")[2].split()
            ticks += int(fields[11]) + int(fields[12])
        return ticks / os.sysconf("SC_CLK_TCK")

    def stop(self) -> None:
        """Kill both processes."""
        for process in (self._client, self._server):
            process.kill()
            process.communicate()


def main() -> None:
    """Measure both kinds alternately and print the comparison."""
    pairs = {kind: Pair(kind) for kind in ("bare", "ours")}
    measured: dict[str, list[tuple[float, float]]] = {kind: [] for kind in pairs}
    try:
        for round_number in range(ROUNDS + 1):
            for kind, pair in pairs.items():
                result = pair.round()
                if round_number:  # the first one warms up
                    measured[kind].append(result)
    finally:
        for pair in pairs.values():
            pair.stop()
    for column, metric in enumerate(("round trip", "CPU of both sides")):
        bare_us, ours_us = (median(row[column] for row in measured[k]) for k in ("bare", "ours"))
        ratio = ours_us / bare_us
        print(f"{metric}: bare {bare_us:.0f} us, transport {ours_us:.0f} us, ratio {ratio:.2f}")


def start(role: str, kind: str, *port: str) -> None:
    """Run as a client or server subprocess."""
    if kind == "ours":
        from gevent import monkey  # noqa: PLC0415 - only here

        monkey.patch_all()
    if role == "serve":
        (serve_ours if kind == "ours" else serve_bare)()
    else:
        run_rounds((ours if kind == "ours" else bare)(int(port[0])))
    os._exit(0)  # the streams are still open


if __name__ == "__main__":
    if sys.argv[1:]:
        start(*sys.argv[1:])
    else:
        main()
