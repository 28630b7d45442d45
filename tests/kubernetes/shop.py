#!/python/bin/python3 -I
"""The application of the manual's page on pods: ``server [FILE]``.

Its one setting is ``pool`` in the YAML file, or else the variable ``POOL``. With ``crash`` it
exits, and with ``hang`` it stops responding. ``POST /reload`` rejects any other word.
"""

import os
import signal
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import yaml


class Server(HTTPServer):
    """Serves one request at a time."""

    pool = ""

    def load(self) -> bool:
        """Read the setting, and return whether it is valid."""
        file = Path(sys.argv[1]) if sys.argv[1:] else None
        pool = yaml.safe_load(file.read_text())["pool"] if file else os.environ["POOL"]
        print(f"server: read {pool}", flush=True)
        if pool == "crash":
            os._exit(1)
        if pool == "hang":
            signal.signal(signal.SIGTERM, signal.SIG_IGN)
            threading.Event().wait()
        if pool.isdigit():
            self.pool = pool
        return bool(pool == self.pool)


class Handler(BaseHTTPRequestHandler):
    """Responds with the setting that is in use."""

    server: Server

    def do_GET(self) -> None:
        self._respond(200)

    def do_POST(self) -> None:
        self._respond(200 if self.server.load() else 500)

    def _respond(self, status: int) -> None:
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(self.server.pool.encode())


def main() -> None:
    """Serve until SIGTERM."""
    print("server: starting", flush=True)
    server = Server(("", 8080), Handler)
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    signal.signal(signal.SIGHUP, lambda *_: server.load())
    if not server.load():
        sys.exit(1)
    if sys.argv[1:]:
        Path(sys.argv[1]).with_suffix(".pid").write_text(str(os.getpid()))
    server.serve_forever()


if __name__ == "__main__":
    main()
