"""A TCP relay between a client and a node, which can interrupt or withhold the traffic."""

import contextlib
import math
import select
import socket
import socketserver
import threading


class Relay(socketserver.ThreadingTCPServer):
    """Forwards to a local ``port``. While that is None, it responds with something other than HTTP.

    Once watches have received ``watch_bytes`` in all, the rest of their data is withheld.
    """

    def __init__(self, port):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.endpoint = f"127.0.0.1:{self.server_address[1]}"
        self.port = port
        self.watch_bytes = math.inf
        self.idle_ms = None  # A connection is closed after this long without data.
        self.clients = set()
        self.has_waiter = threading.Event()  # a client was told to wait for a lock
        self.dropped = {}  # by client, how many more bytes it receives
        self.delivers_requests = False  # on dropped connections
        self._thread = threading.Thread(target=self.serve_forever, args=(0.01,))
        self._thread.start()

    def switch_to(self, port):
        """Break all connections, and forward new ones to this port."""
        self.port = port
        for client in self.clients.copy():
            with contextlib.suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def drop_silently(self, *, delivers_requests=False, response_bytes=0):
        """Stop forwarding on the existing connections without closing them. New ones work."""
        self.delivers_requests = delivers_requests
        self.dropped = dict.fromkeys(self.clients.copy(), response_bytes)

    def __exit__(self, *_):
        self.shutdown()
        self._thread.join()
        self.switch_to(None)
        self.server_close()


class _Handler(socketserver.BaseRequestHandler):
    def handle(self):
        self.server.clients.add(self.request)
        with contextlib.suppress(OSError):
            if (port := self.server.port) is None:
                self.request.recv(1 << 16)
                self.request.sendall(b"down\r\n")
            else:
                with socket.create_connection(("127.0.0.1", port)) as node:
                    self._forward(self.request, node)
                while self.request in self.server.dropped and self.request.recv(1 << 16):
                    pass  # A dropped connection does not pass on the node's FIN either.
        self.server.clients.discard(self.request)

    def _forward(self, client, node):
        relay, is_watch, is_withheld = self.server, False, False
        poll = select.poll()
        for each in (client, node):
            each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            poll.register(each, select.POLLIN)
        while events := poll.poll(relay.idle_ms):
            source, sink = (client, node) if events[0][0] == client.fileno() else (node, client)
            if not (data := source.recv(1 << 16)):
                return
            if client in relay.dropped:
                if source is node:
                    data = data[: relay.dropped[client]]
                    relay.dropped[client] -= len(data)
                elif not relay.delivers_requests:
                    continue
            elif source is client:
                is_watch = data.startswith(b"GET /watch")
            elif is_watch:
                if data.startswith(b"HTTP/"):  # The first events may arrive together with the head.
                    head, end, data = data.partition(b"\r\n\r\n")
                    self._send(sink, head + end)
                allowed = 0 if is_withheld else min(len(data), relay.watch_bytes)
                is_withheld, data = allowed < len(data), data[:allowed]
                relay.watch_bytes -= allowed
            self._send(sink, data)

    def _send(self, sink, data):
        sink.sendall(data)
        if b'"waiting"}' in data:
            self.server.has_waiter.set()
