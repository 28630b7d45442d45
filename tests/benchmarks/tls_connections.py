"""``python -m tests.benchmarks.tls_connections``: the cost of new TLS connections.

First ``openssl`` opens connections one after another, and the nodes' CPU time gives the handshakes
per second and core. Then thousands of connections arrive at once and never finish their handshakes,
while an established client measures its latency.
"""

from __future__ import annotations

import argparse
import http.client
import re
import resource
import selectors
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from pathlib import Path
from statistics import median
from urllib.parse import urlsplit

from anchor.security.names import ADMIN_TOKEN_FILE, CA_FILE
from tests.benchmarks.harness.stores import Anchor
from tests.benchmarks.harness.wrk import cpu_seconds

PAUSE_SECONDS = 0.01
PROBE_SECONDS = 12  # longer than the burst lasts
TIMEOUT_SECONDS = 60.0


def handshakes_per_core(store: Anchor, address: str, version: str, seconds: int) -> float:
    """Connect repeatedly and return the handshakes per second of the nodes' CPU time."""
    before = sum(map(cpu_seconds, store.node_processes()))
    output = subprocess.run(
        ["openssl", "s_time", "-connect", address, "-new", "-time", str(seconds), version],
        check=True,
        capture_output=True,
        text=True,
    ).stdout
    used = sum(map(cpu_seconds, store.node_processes())) - before
    found = re.search(r"^(\d+) connections in \d+ real", output, re.MULTILINE)
    assert found, output
    return int(found[1]) / used


def probe_latencies(address: str, certificates: Path) -> list[float]:
    """Send reads on one connection and return their latencies in ms."""
    trust = ssl.create_default_context(cafile=certificates / CA_FILE)
    token = (certificates / ADMIN_TOKEN_FILE).read_text().strip()
    fields = {"Authorization": f"Bearer {token}", "X-Consistency": "lease"}
    connection = http.client.HTTPSConnection(address, timeout=TIMEOUT_SECONDS, context=trust)
    latencies_ms = []
    deadline = time.monotonic() + PROBE_SECONDS
    while time.monotonic() < deadline:
        began = time.perf_counter()
        connection.request("GET", "/kv/a", headers=fields)
        connection.getresponse().read()
        latencies_ms.append(1000 * (time.perf_counter() - began))
        time.sleep(PAUSE_SECONDS)
    connection.close()
    return latencies_ms


def connection_burst(address: str, count: int) -> float:
    """Open ``count`` connections, half with a ClientHello, and return the longest lifetime."""
    hello = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(
            ssl.MemoryBIO(), hello, server_hostname="localhost"
        ).do_handshake()
    client_hello = hello.read()
    host, port = address.split(":")
    longest = 0.0
    with selectors.DefaultSelector() as selector:
        for number in range(count):
            client = socket.create_connection((host, int(port)))
            connected_at = time.monotonic()
            if number % 2:
                client.sendall(client_hello)
            selector.register(client, selectors.EVENT_READ, connected_at)
        while selector.get_map():
            for key, _ in selector.select(TIMEOUT_SECONDS):
                client = key.fileobj  # type: ignore[assignment]
                with suppress(ConnectionError):
                    if client.recv(1 << 16):
                        continue
                longest = max(longest, time.monotonic() - key.data)
                selector.unregister(client)
                client.close()
    return longest


def main() -> int:
    """Print one line per measurement."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=5000, help="connections in the burst")
    parser.add_argument("--seconds", type=int, default=5, help="per TLS version")
    arguments = parser.parse_args()
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    with tempfile.TemporaryDirectory() as name, ProcessPoolExecutor(1) as pool:
        certificates = Path(name, "certificates")
        store = Anchor(Path(name, "anchor")).enable_tls(certificates)
        try:
            store.start()
            address = urlsplit(store.urls()[0]).netloc
            for version in ("-tls1_2", "-tls1_3"):
                rate = handshakes_per_core(store, address, version, arguments.seconds)
                print(f"{version[1:]}: {rate:.0f} new connections per second and core", flush=True)
            for count in (0, arguments.count):
                probe = pool.submit(probe_latencies, address, certificates)
                seconds = connection_burst(address, count)
                latencies_ms = probe.result()
                print(
                    f"burst of {count} connections, all closed within {seconds:.1f} s: "
                    f"read latency {median(latencies_ms):.1f} ms, {max(latencies_ms):.1f} at most",
                    flush=True,
                )
        finally:
            store.stop()
    return 0


if __name__ == "__main__":
    sys.exit(main())
