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

from anchor.security.names import ADMIN_TOKEN_FILE, AUTHORITY_FILE
from tests.benchmarks.stores import Anchor
from tests.benchmarks.wrk import cpu_seconds

PAUSE_SECONDS = 0.01
FRIEND_SECONDS = 12  # longer than the burst lasts
PATIENCE_SECONDS = 60.0


def connections_a_core(store: Anchor, address: str, version: str, seconds: int) -> float:
    """Connect repeatedly and return the handshakes per second of the nodes' CPU time."""
    before = sum(map(cpu_seconds, store.node_processes()))
    told = subprocess.run(
        ["openssl", "s_time", "-connect", address, "-new", "-time", str(seconds), version],
        check=True,
        capture_output=True,
        text=True,
    ).stdout
    used = sum(map(cpu_seconds, store.node_processes())) - before
    found = re.search(r"^(\d+) connections in \d+ real", told, re.MULTILINE)
    assert found, told
    return int(found[1]) / used


def waits_of_a_friend(address: str, certificates: Path) -> list[float]:
    """Send reads on one connection and return their latencies in ms."""
    trust = ssl.create_default_context(cafile=certificates / AUTHORITY_FILE)
    token = (certificates / ADMIN_TOKEN_FILE).read_text().strip()
    fields = {"Authorization": f"Bearer {token}", "X-Consistency": "lease"}
    connection = http.client.HTTPSConnection(address, timeout=PATIENCE_SECONDS, context=trust)
    took_ms = []
    over = time.monotonic() + FRIEND_SECONDS
    while time.monotonic() < over:
        began = time.perf_counter()
        connection.request("GET", "/kv/a", headers=fields)
        connection.getresponse().read()
        took_ms.append(1000 * (time.perf_counter() - began))
        time.sleep(PAUSE_SECONDS)
    connection.close()
    return took_ms


def crowd(address: str, count: int) -> float:
    """Open ``count`` connections, half with a ClientHello, and return the longest lifetime."""
    hello = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(
            ssl.MemoryBIO(), hello, server_hostname="localhost"
        ).do_handshake()
    said = hello.read()
    host, port = address.split(":")
    longest = 0.0
    with selectors.DefaultSelector() as selector:
        for number in range(count):
            client = socket.create_connection((host, int(port)))
            came = time.monotonic()
            if number % 2:
                client.sendall(said)
            selector.register(client, selectors.EVENT_READ, came)
        while selector.get_map():
            for key, _ in selector.select(PATIENCE_SECONDS):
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
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with tempfile.TemporaryDirectory() as name, ProcessPoolExecutor(1) as pool:
        certificates = Path(name, "certificates")
        store = Anchor(Path(name, "anchor")).encrypt(certificates)
        try:
            store.start()
            address = urlsplit(store.urls()[0]).netloc
            for version in ("-tls1_2", "-tls1_3"):
                rate = connections_a_core(store, address, version, arguments.seconds)
                print(f"{version[1:]}: {rate:.0f} new connections per second and core", flush=True)
            for count in (0, arguments.count):
                friend = pool.submit(waits_of_a_friend, address, certificates)
                seconds = crowd(address, count)
                took_ms = friend.result()
                print(
                    f"burst of {count} connections, all closed within {seconds:.1f} s: "
                    f"read latency {median(took_ms):.1f} ms, {max(took_ms):.1f} at most",
                    flush=True,
                )
        finally:
            store.stop()
    return 0


if __name__ == "__main__":
    sys.exit(main())
