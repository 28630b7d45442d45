"""A web app whose three copies form their own cluster and elect a leader.

Run it in three terminals:

    python examples/embedded_cluster.py 1
    python examples/embedded_cluster.py 2
    python examples/embedded_cluster.py 3

Each copy runs an anchor member as a child process. Write to any copy, and read from any other:

    curl -X PUT -d milk localhost:8081/shopping
    curl localhost:8082

Only the leader counts the notes. Kill it: another copy takes over, and no note is lost.
"""

import argparse
import json
import signal
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))  # to run it from a checkout

from anchor.client import Client, ClientError, Key
from anchor.testing import Node

ELECTION = "app/leader"
NOTES = "app/notes"
REPORT = "app/report"
MAX_NOTE_BYTES = 10_000


class App(ThreadingHTTPServer):
    """The web server of one copy. All of its state is in the cluster."""

    def __init__(self, port: int, client: Client) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.client = client


class Handler(BaseHTTPRequestHandler):
    """``GET /`` shows the leader, its report and the notes. ``PUT /NAME`` saves a note."""

    server: App

    def do_GET(self) -> None:
        """Show the shared state."""
        client = self.server.client
        try:
            leader = client.election(ELECTION).leader()
            report = client.get(REPORT) or b""
            notes = {
                entry.key.decode().removeprefix(f"{NOTES}/"): entry.value.decode(errors="replace")
                for entry in client.items(f"{NOTES}/")
            }
        except ClientError as error:
            self._reply(503, error=str(error))
        else:
            name = None if leader is None else leader.value.decode()
            self._reply(200, leader=name, report=report.decode(), notes=notes)

    def do_PUT(self) -> None:
        """Save a note."""
        length = self.headers.get("Content-Length", "0")
        if not length.isdecimal() or int(length) > MAX_NOTE_BYTES:
            self._reply(413, error=f"a note has at most {MAX_NOTE_BYTES} bytes")
            return
        try:
            written = self.server.client.put(NOTES + self.path, self.rfile.read(int(length)))
        except ClientError as error:
            self._reply(503, error=str(error))
        else:
            self._reply(200, revision=written.revision)

    def _reply(self, status: int, **fields: object) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(fields).encode() + b"\n")


def lead(client: Client, name: str, ttl: float) -> None:
    """Wait to be elected, then do the job that only one copy may do, until leadership is lost."""
    with client.election(ELECTION, ttl=ttl).campaign(name) as leading:
        print(f"{name} leads, token {leading.token}", flush=True)
        while not leading.lost:
            count = sum(1 for _ in client.items(f"{NOTES}/"))
            report = Key(REPORT).put(f"notes: {count}, counted by {name}")
            # The condition fences the write, in case this copy was paused and lost the lead.
            client.txn(if_=[leading.condition], then=[report])
            time.sleep(1)


def main() -> None:
    """Run one copy until it is interrupted or terminated."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("copy", type=int, choices=(1, 2, 3))
    parser.add_argument("--web-ports", type=int, nargs=3, default=(8081, 8082, 8083))
    parser.add_argument("--peer-ports", type=int, nargs=3, default=(7001, 7002, 7003))
    parser.add_argument("--data", type=Path, default=Path("app-data"))
    parser.add_argument("--ttl", type=float, default=5, help="seconds to replace a dead leader")
    options = parser.parse_args()
    name, web_port = f"copy{options.copy}", options.web_ports[options.copy - 1]
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # resign and stop, as for Ctrl-C

    member = Node(
        name,
        directory=options.data / name,
        port=options.peer_ports[options.copy - 1],
        peers=[f"127.0.0.1:{port}" for port in options.peer_ports],
        bootstrap_expect=3,
        flags=["--log-level=warning"],
    )
    with member, App(web_port, member.client()) as app:
        threading.Thread(target=app.serve_forever, daemon=True).start()
        print(f"{name} serves http://127.0.0.1:{web_port} and waits for the others", flush=True)
        try:
            member.wait_ready(timeout=None)
            while True:
                try:
                    lead(app.client, name, options.ttl)
                except ClientError as error:  # for example, while two copies are down
                    print(f"{name} will campaign again: {error}", flush=True)
                    time.sleep(1)
        except KeyboardInterrupt:
            app.shutdown()


if __name__ == "__main__":
    main()
