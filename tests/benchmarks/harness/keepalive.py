"""A load generator in which each connection has its own sequence of requests.

wrk does not tell a script which connection a request is for, so per-client state would need one
thread per client. This generator serves all clients in one process, at about wrk's cost.
"""

from __future__ import annotations

import select
import socket
import time
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from tests.benchmarks.harness.wrk import LoadResult

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

_RESPONSE_BYTES = 4096


class Clients:
    """Clients of one node, each with a persistent connection."""

    def __init__(self, url: str, count: int) -> None:
        address = urlsplit(url)
        self._poll = select.epoll()
        self._sockets = [
            socket.create_connection((address.hostname or "", address.port or 0))
            for _ in range(count)
        ]
        for client in self._sockets:
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._poll.register(client, select.EPOLLIN)

    def close(self) -> None:
        """Close all connections."""
        self._poll.close()
        for client in self._sockets:
            client.close()

    def run(self, requests: Sequence[Iterator[bytes]], seconds: float) -> LoadResult:
        """Run the clients with one request in flight each. Every response must be a 200."""
        clients: dict[int, tuple[socket.socket, Callable[[], bytes]]] = {
            client.fileno(): (client, each.__next__)
            for client, each in zip(self._sockets, requests, strict=True)
        }
        sent: dict[int, float] = {}
        latencies: list[float] = []
        clock = time.perf_counter
        begin = clock()
        for handle, (client, next_request) in clients.items():
            sent[handle] = begin
            client.send(next_request())
        now = begin
        while sent:
            for handle, _ in self._poll.poll():
                client, next_request = clients[handle]
                response = client.recv(_RESPONSE_BYTES)
                assert response.startswith(b"HTTP/1.1 200"), response
                now = clock()
                latencies.append(now - sent.pop(handle))
                if now - begin < seconds:
                    sent[handle] = now
                    client.send(next_request())
        latencies.sort()
        p50, p99 = (1000 * latencies[len(latencies) * share // 100] for share in (50, 99))
        return LoadResult(len(latencies), len(latencies) / (now - begin), p50, p99, 0.0)
