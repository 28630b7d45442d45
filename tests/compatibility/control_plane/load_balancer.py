"""A TCP load balancer for one apiserver, which queues connections while the apiserver is down.

Controllers back off exponentially after each refused connection, for up to a minute. A test that
restarts the apiserver twice would spend most of its time waiting for them.
"""

from __future__ import annotations

import select
import socket
import socketserver
import threading
from contextlib import suppress
from typing import Self


class LoadBalancer(socketserver.ThreadingTCPServer):
    """Listens on ``port``, and forwards new connections while ``is_backend_ready`` is set."""

    daemon_threads = True
    request_queue_size = 512

    def __init__(self, backend_port: int) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.port = self.server_address[1]
        self.is_backend_ready = threading.Event()
        self._backend = "127.0.0.1", backend_port

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.is_backend_ready.set()  # releases the queued connections
        self.server_close()

    def finish_request(self, request: socket.socket, _: object) -> None:
        """Copy data in both directions until either side closes its connection."""
        self.is_backend_ready.wait()
        with suppress(OSError), socket.create_connection(self._backend) as backend:
            ends = {request.fileno(): (request, backend), backend.fileno(): (backend, request)}
            readable = select.poll()
            for descriptor, (source, _) in ends.items():
                source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                readable.register(descriptor, select.POLLIN)
            while True:
                for descriptor, _ in readable.poll():
                    source, destination = ends[descriptor]
                    if not (data := source.recv(1 << 16)):
                        return
                    destination.sendall(data)
