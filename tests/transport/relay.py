"""Simulates a slow, high-latency link: a TCP relay with a delay, a rate limit and a short queue.

All connections share the link. Each direction has one FIFO queue, which blocks senders when full.
``python -m tests.transport.relay PORT BYTES_PER_SECOND DELAY_SECONDS`` prints its own port and
relays to ``PORT`` until stdin is closed. Each line of stdin sets a new delay, and is echoed.
"""

from __future__ import annotations

import socket
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import gevent
from gevent.pool import Group
from gevent.queue import Queue
from gevent.server import StreamServer
from gevent.socket import create_connection
from gevent.socket import socket as Socket  # noqa: N812 - a class

PACKET_BYTES = 1448
_MIN_SLEEP_SECONDS = 0.001
_SOCKET_BYTES = 8 << 10  # small, so that kernel buffers do not add to the link's queue


class Direction:
    """One direction of the link, with its rate limit and delay."""

    def __init__(self, bytes_per_second: float, delay_seconds: float, queue_bytes: int) -> None:
        self.bytes_per_second = bytes_per_second
        self.passed_bytes = 0
        self.drops_full_packets = False  # such a packet then blocks its connection for good
        self.delay_seconds = delay_seconds
        self._waiting: Queue[tuple[socket.socket, bytes]] = Queue(queue_bytes // PACKET_BYTES)
        self._in_flight: Queue[tuple[float, socket.socket, bytes]] = Queue()
        self.greenlets = [gevent.spawn(self._transmit), gevent.spawn(self._deliver)]

    def forward_all(self, source: socket.socket, target: socket.socket) -> None:
        """Queue everything from ``source`` for ``target``, followed by an empty packet for EOF."""
        packet, is_blocked = b"first", False
        while packet:
            try:
                packet = source.recv(PACKET_BYTES)
            except OSError:
                packet = b""
            is_blocked |= self.drops_full_packets and len(packet) == PACKET_BYTES
            if not (is_blocked and packet):
                self._waiting.put((target, packet))

    def _transmit(self) -> None:
        free_at = 0.0
        while True:
            target, packet = self._waiting.get()
            free_at = max(free_at, time.monotonic()) + len(packet) / self.bytes_per_second
            ahead_seconds = free_at - time.monotonic()
            if ahead_seconds > _MIN_SLEEP_SECONDS:  # shorter sleeps are not possible
                gevent.sleep(ahead_seconds)
            self.passed_bytes += len(packet)
            self._in_flight.put((free_at + self.delay_seconds, target, packet))

    def _deliver(self) -> None:
        while True:
            due, target, packet = self._in_flight.get()
            if due > time.monotonic():
                gevent.sleep(due - time.monotonic())
            with suppress(OSError):
                if packet:
                    target.sendall(packet)
                else:
                    target.shutdown(socket.SHUT_WR)


class Relay:
    """Listens on ``port`` and relays all connections to ``target_port`` over one link."""

    def __init__(
        self,
        target_port: int,
        bytes_per_second: float,
        delay_seconds: float = 0.0,
        queue_bytes: int = 8 << 10,
        address: tuple[str, int] = ("127.0.0.1", 0),
    ) -> None:
        self.target_port = target_port
        self.upstream = Direction(bytes_per_second, delay_seconds, queue_bytes)
        self.downstream = Direction(bytes_per_second, delay_seconds, queue_bytes)
        self._readers = Group()
        listener = Socket()
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _SOCKET_BYTES)  # inherited
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(address)
        listener.listen()
        self.port = listener.getsockname()[1]
        self._server = StreamServer(listener, self._relay)
        self._server.start()

    def _relay(self, near: socket.socket, _address: object) -> None:
        with suppress(OSError), create_connection(("127.0.0.1", self.target_port)) as far:
            if self._server.closed:
                return  # ``stop`` ran meanwhile, so nothing would deliver or close.
            far.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _SOCKET_BYTES)
            for sock in (near, far):
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            readers = [
                self._readers.spawn(self.upstream.forward_all, near, far),
                self._readers.spawn(self.downstream.forward_all, far, near),
            ]
            gevent.joinall(readers)

    def close_connections(self) -> None:
        """Close the present connections, and accept new ones."""
        self._readers.kill()

    def stop(self) -> None:
        """Close the link and its connections."""
        self._server.stop(timeout=0)
        self._readers.kill()
        gevent.killall([*self.upstream.greenlets, *self.downstream.greenlets])


@contextmanager
def relay_to(
    target_port: int, bytes_per_second: float, delay_seconds: float = 0.0
) -> Iterator[Relay]:
    """Run a relay for the duration of the context."""
    relay = Relay(target_port, bytes_per_second, delay_seconds)
    try:
        yield relay
    finally:
        relay.stop()


def main() -> None:
    """Relay until standard input ends."""
    port, bytes_per_second, delay_seconds = sys.argv[1:]
    with relay_to(int(port), float(bytes_per_second), float(delay_seconds)) as relay:
        print(relay.port, flush=True)
        while line := gevent.get_hub().threadpool.apply(sys.stdin.readline):
            relay.upstream.delay_seconds = relay.downstream.delay_seconds = float(line)
            print(line, end="", flush=True)


if __name__ == "__main__":
    main()
