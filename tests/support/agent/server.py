"""``python server.py HOST:PORT``: a web server that SIGTERM ends at once, as SIGKILL would.

It responds with its process ID and the request's body. ``/health`` fails while the current
directory has the file ``PID.sick``, and if the variable ``HEALTH`` is ``sick``.
"""

import os
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

WORK_SECONDS = 0.02  # so that requests are in flight during each reload


class _Handler(BaseHTTPRequestHandler):
    def respond(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = b"server_pid %d\n%s" % (os.getpid(), body)  # also valid for Prometheus
        time.sleep(WORK_SECONDS)
        is_sick = os.environ.get("HEALTH") == "sick" or Path(f"{os.getpid()}.sick").exists()
        self.send_response_only(503 if is_sick and self.path == "/health" else 200)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST = respond  # noqa: N815 - the base class's names


class _Server(ThreadingHTTPServer):
    request_queue_size = 128

    def handle_error(self, *_):
        """HAProxy's checks reset their connections."""


if __name__ == "__main__":
    host, port = sys.argv[1].split(":")
    _Server((host, int(port)), _Handler).serve_forever()
