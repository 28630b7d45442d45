"""A TCP relay in front of a witness server, with a separate fault for each node."""

from __future__ import annotations

import select
import socket
import socketserver
import threading
import time
from collections.abc import Callable
from contextlib import suppress

POLL_SECONDS = 0.05


class Gateway(socketserver.ThreadingTCPServer):
    """Forwards to the local ``port``. ``fault_of`` returns the fault of a source address.

    The faults are those of ``shared_directory.c``. A request that hangs is delivered afterwards,
    even if its sender has given up. ``lose`` drops the responses to all requests but reads.
    """

    daemon_threads = True

    def __init__(self, fault_of: Callable[[str], str]) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.port = 0
        self.fault_of = fault_of
        self._thread = threading.Thread(target=self.serve_forever, args=(0.2,))
        self._thread.start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self._thread.join()
        self.server_close()


class _Handler(socketserver.BaseRequestHandler):
    server: Gateway

    def handle(self) -> None:
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.server.port)) as server:
            self._forward(self.request, server)

    def _forward(self, node: socket.socket, server: socket.socket) -> None:
        poll, is_read = select.poll(), False
        for each in (node, server):
            each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            poll.register(each, select.POLLIN)
        while True:
            source, sink = (node, server) if poll.poll()[0][0] == node.fileno() else (server, node)
            if not (data := source.recv(1 << 16)):
                return
            if source is node:
                is_read = data.startswith(b"GET ")
            fault = self._await_turn()
            if fault == "fail" or (fault == "lose" and source is server and not is_read):
                return
            sink.sendall(data)

    def _await_turn(self) -> str:
        while (fault := self.server.fault_of(self.client_address[0])) == "hang":
            time.sleep(POLL_SECONDS)
        if fault.startswith("slow "):
            time.sleep(int(fault.removeprefix("slow ")) / 1000)
        return fault
