"""An HTTP server on loopback, and a small S3 service for it that has one chosen fault."""

from __future__ import annotations

import hashlib
import threading
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


@dataclass
class Served:
    """``requests`` holds the handler of each request that has arrived."""

    origin: str
    requests: list = field(default_factory=list)


class _Server(ThreadingHTTPServer):
    request_queue_size = 64

    def handle_error(self, *_):
        """Ignore clients that disconnect early."""


@contextmanager
def serving(respond, tls_context=None):
    """Call ``respond(request)``, which returns the status, the headers and the body."""

    class Handler(BaseHTTPRequestHandler):
        def handle_request(self):
            self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.certificate = tls_context and self.connection.getpeercert()
            served.requests.append(self)
            status, headers, body = respond(self)
            self.send_response(status)
            for name, value in {
                "Content-Length": len(body),
                "Connection": "close",
                **headers,
            }.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(b"" if self.command == "HEAD" else body)

        do_GET = do_PUT = do_POST = do_DELETE = do_HEAD = handle_request  # noqa: N815 - the library's names

        def log_message(self, *_):
            pass

    with _Server(("127.0.0.1", 0), Handler) as server:
        if tls_context:
            server.socket = tls_context.wrap_socket(server.socket, server_side=True)
        served = Served(f"http{'s' * bool(tls_context)}://127.0.0.1:{server.server_port}")
        thread = threading.Thread(target=server.serve_forever, args=(0.005,))
        thread.start()
        try:
            yield served
        finally:
            server.shutdown()
            thread.join()


class FaultyS3:
    """Stores objects correctly, except for ``fault``."""

    def __init__(self, fault=""):
        self.fault = fault
        self.objects = {}
        self._previous = {}
        self._lock = threading.Lock()
        self._has_deleted = False
        self._between_steps = threading.Barrier(2)

    def __call__(self, request):
        if request.command == "PUT":
            return self._put(request)
        if request.command == "DELETE":
            self.objects.pop(request.path, None)
            self._has_deleted = True
            return 204, {}, b""
        data = self.objects.get(request.path)
        if self.fault == "serves stale reads":
            data = self._previous.get(request.path) or data
        return _error(404, "NoSuchKey") if data is None else (200, _headers(data), data)

    def _put(self, request):
        condition = "If-Match" if "If-Match" in request.headers else "If-None-Match"
        if self.fault == f"does not implement {condition}":
            return _error(501, "NotImplemented")
        with self._lock:
            old = self.objects.get(request.path)
            expected = request.headers.get("If-Match")
            is_met = expected == (None if old is None else _headers(old)["ETag"])
            if self.fault == f"rejects {condition}" or not (
                is_met or self.fault == f"ignores {condition}"
            ):
                return _error(412, "PreconditionFailed")
            self._previous[request.path] = old
            # The probe sends concurrent writes only after it has tested a deletion.
            is_racing = self.fault == f"races {condition}" and self._has_deleted
            if not is_racing:
                self.objects[request.path] = request.body
        if is_racing:
            with suppress(threading.BrokenBarrierError):
                self._between_steps.wait(60)
            self._between_steps.abort()
            self.objects[request.path] = request.body
        return 200, _headers(request.body), b""


def _headers(data):
    tag = f'"{hashlib.sha256(data).hexdigest()}"'
    return {"ETag": tag, "Last-Modified": "Thu, 01 Jan 2026 00:00:00 GMT"}


def _error(status, code):
    return status, {}, f"<Error><Code>{code}</Code></Error>".encode()
