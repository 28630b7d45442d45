"""A fake node for the supervisor's tests: accepts node flags and serves ``/status``.

The environment selects extra behaviors, such as ``FAKE_node2="crash stubborn"``.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import NoReturn


def main() -> None:
    """Run until SIGTERM."""
    flags = dict(word.removeprefix("--").split("=", 1) for word in sys.argv[1:])
    directory = Path(flags["dir"])
    directory.mkdir(parents=True, exist_ok=True)
    behaviors = os.environ.get(f"FAKE_{flags['id']}", "").split()

    def end(*_: object) -> NoReturn:
        log(flags, "stops")
        sys.stdout.flush()
        os._exit(3 if "sulky" in behaviors else 0)

    signal.signal(signal.SIGTERM, signal.SIG_IGN if "stubborn" in behaviors else end)
    signal.signal(signal.SIGINT, lambda *_: log(flags, "received SIGINT"))
    (directory / "pid.new").write_text(str(os.getpid()))
    (directory / "pid.new").replace(directory / "pid")  # SIGTERM must not leave an empty file.
    log(flags, f"starts with peers {flags.get('peers', 'none')}")
    if "grandchild" in behaviors:
        grandchild = subprocess.Popen([sys.executable, "-c", "import time; time.sleep(60)"])
        (directory / "grandchild").write_text(str(grandchild.pid))
    if "crash" in behaviors:
        log(flags, "crashes")
        sys.exit(1)
    if "chatty" in behaviors:
        sys.stdout.write("x" * 200_000 + "\n" + "no end of line")
        sys.stdout.flush()
    if "mute" in behaviors:
        time.sleep(60)
    serve(flags, behaviors)


def log(flags: dict[str, str], message: str) -> None:
    """Write one log line."""
    os.write(2, f"{flags['id']} {message}\n".encode())


def serve(flags: dict[str, str], behaviors: list[str]) -> None:
    """Serve ``/status`` as a member of a healthy cluster; ``/crash`` exits with 7."""
    host, _, port = flags["http-advertise"].rpartition(":")

    class Handler(BaseHTTPRequestHandler):
        def log_message(self, *_: object) -> None:
            pass

        def do_GET(self) -> None:
            if self.path == "/crash":
                os._exit(7)
            peers = [{"id": name, "role": "follower"} for name in os.environ["FAKE_IDS"].split()]
            status = {"node_id": flags["id"], "role": "follower", "leader_id": "node1"}
            leader = None if "leaderless" in behaviors else "node1"
            body = json.dumps({**status, "leader_id": leader, "peers": peers}).encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    HTTPServer((host, int(port)), Handler).serve_forever()


if __name__ == "__main__":
    main()
