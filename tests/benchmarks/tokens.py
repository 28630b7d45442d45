"""``python -m tests.benchmarks.tokens``: what a known JWT costs, relative to a stored token.

One node with TLS serves short runs that alternate between a stored token, an RS256 token and a
second stored token. All three have the same permissions. Each figure is the median ratio of the
node's CPU time within a round, and the second stored token shows the noise.

The gRPC calls have headers like grpc-go's. Its changing timeouts keep pushing the token out of the
HPACK table, so the node receives it in Huffman code again and again.
"""

from __future__ import annotations

import argparse
import json
import re
import socket
import ssl
import sys
import tempfile
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from io import BufferedReader
from pathlib import Path
from statistics import median, quantiles

from hpack import Encoder

from anchor.security.names import ADMIN_TOKEN_FILE, CA_FILE
from tests.support.cluster.processes import Cluster, NodeProcess, children_of
from tests.support.etcd.grpc import raw_client as h2
from tests.support.security.issuers import FakeIssuer
from tests.support.security.pki import create_pki

CLIENTS = 16  # each has one request in a wave
KEY, VALUE = "shop/pool", "v" * 256
PREFIXES = [{"prefix": "shop/"}]
SUBJECT = "system:serviceaccount:shop:web"


def pod_token(issuer: FakeIssuer, padding: int) -> str:
    """Return a token with the claims of a projected service-account token."""
    objects = {kind: {"name": "web", "uid": str(uuid.uuid4())} for kind in ("pod", "account")}
    claims = {"kubernetes.io": {"namespace": "shop" + "p" * padding, **objects}}
    return issuer.token(ttl=3600, sub=SUBJECT, jti=str(uuid.uuid4()), nbf=0, **claims)


def create_tokens(node: NodeProcess, padding: int) -> list[str]:
    """Return a stored token, a JWT and another stored token. The names have one length."""

    def send(method: str, path: str, body: object) -> dict[str, str]:
        status, _, content = node.request(method, path, json.dumps(body).encode())
        assert status < 300, content
        return dict(json.loads(content))

    issuer = FakeIssuer("k8s", "https://kubernetes.default.svc.cluster.local", "k" * 43, "RS256")
    send(
        "PUT", "/issuers/k8s", {"url": issuer.url, "audiences": ["anchor"], "keys": issuer.key_set}
    )
    users = [f"{prefix}:{SUBJECT}" for prefix in ("k8s", "one", "two")]
    for user in users:
        send("POST", f"/users/{user}", {"grant": {"read": PREFIXES, "write": PREFIXES}})
    first, second = (send("POST", f"/users/{user}/tokens", {})["token"] for user in users[1:])
    return [first, pod_token(issuer, padding), second]


def connect(node: NodeProcess, stack: ExitStack) -> tuple[ssl.SSLSocket, BufferedReader]:
    """Return a new connection and its reader."""
    assert node.tls_context
    plain = socket.create_connection((node.host, node.http_port), timeout=60)
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock = stack.enter_context(node.tls_context.wrap_socket(plain, server_hostname="localhost"))
    return sock, stack.enter_context(sock.makefile("rb"))


def http_waves(node: NodeProcess, token: str, method: str) -> Iterator[None]:
    """Send a request on each connection and read the responses, once for each iteration."""
    head = f"{method} /kv/{KEY} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n"
    with ExitStack() as stack:
        connections = [connect(node, stack) for _ in range(CLIENTS)]
        while True:
            for sock, _ in connections:
                write = f"Idempotency-Key: {uuid.uuid4()}\r\nContent-Length: {len(VALUE)}\r\n"
                rest = f"{write}\r\n{VALUE}" if method == "PUT" else "\r\n"
                sock.sendall((head + rest).encode())
            for _, reader in connections:
                response = b"".join(iter(reader.readline, b"\r\n"))
                assert response.startswith(b"HTTP/1.1 200"), response
                reader.read(int(re.findall(rb"(?i)content-length: (\d+)", response)[0]))
            yield


def grpc_waves(node: NodeProcess, token: str) -> Iterator[None]:
    """Send concurrent calls on one connection and read the responses, once for each iteration."""
    fields = {":method": "POST", ":scheme": "https", ":path": h2.RANGE, ":authority": "localhost"}
    fields |= {"content-type": "application/grpc", "te": "trailers", "token": token}
    # Encoding between the waves would let the node go idle for longer with one kind of token.
    encoder = Encoder()
    blocks = [encoder.encode({**fields, "grpc-timeout": f"{4_999_999 - n}u"}) for n in range(320)]
    blocks[0] = b"\x20\x3f\xe1\x1f" + blocks[0]  # empties the table, so that the blocks can repeat
    with ExitStack() as stack:
        sock, reader = connect(node, stack)
        window = h2.frame(h2.WINDOW, 0, 0, (1 << 30).to_bytes(4, "big"))
        sock.sendall(h2.PREFACE + h2.frame(h2.SETTINGS, 0, 0) + window)
        for first in range(0, sys.maxsize, CLIENTS):
            sock.sendall(
                b"".join(
                    h2.frame(h2.HEADERS, h2.END_HEADERS, 2 * n + 1, blocks[n % len(blocks)])
                    + h2.frame(h2.DATA, h2.END_STREAM, 2 * n + 1, h2.message(KEY.encode()))
                    for n in range(first, first + CLIENTS)
                )
            )
            values = 0
            while values < CLIENTS:
                head = reader.read(9)
                payload = reader.read(int.from_bytes(head[:3], "big"))
                assert head[3] not in {h2.RESET, h2.GOAWAY}, payload
                assert not re.search(rb"grpc-status.[^0]", payload), payload
                values += VALUE.encode() in payload
            yield


def cpu_nanoseconds(process_id: int) -> int:
    """Return the CPU time of the threads of a process and its children, without rounding."""
    threads = Path(f"/proc/{process_id}/task").glob("*/schedstat")
    own = sum(int(path.read_text().split()[0]) for path in threads)
    return own + sum(map(cpu_nanoseconds, children_of(process_id)))


def measure(node: NodeProcess, clients: list[Iterator[None]], waves: int, rounds: int) -> str:
    """Run the three clients in turn, and return the results for a row of the table."""
    assert node.process
    costs: list[list[float]] = [[], [], []]
    for number in range(-1, rounds):  # The first round warms up.
        for index in ((number + offset) % 3 for offset in range(3)):
            before = cpu_nanoseconds(node.process.pid)
            for _ in range(waves):
                next(clients[index])
            used = cpu_nanoseconds(node.process.pid) - before
            costs[index].append(used / 1000 / waves / CLIENTS)
    stored, *others = (each[1:] for each in costs)
    cells = [f"{median(stored):.0f}"]
    for other in others:
        ratios = [cost / base for cost, base in zip(other, stored, strict=True)]
        low, middle, high = quantiles(ratios)
        cells.append(f"{middle:.3f} ({low:.2f} to {high:.2f})")
    return " | ".join(cells)


def main() -> int:
    """Print a table. The ranges are the quartiles of the rounds."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=150)
    parser.add_argument("--padding", type=int, default=50, help="bytes added to the claims")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        pki = Path(name, "pki")
        create_pki(pki, "node1")
        cluster = Cluster(Path(name), 1, f"--secure={pki / 'node1'}")
        (node,) = cluster.nodes
        node.tls_context = ssl.create_default_context(cafile=pki / CA_FILE)
        node.token = (pki / ADMIN_TOKEN_FILE).read_text().strip()
        rows: dict[str, tuple[Callable[[str], Iterator[None]], int]] = {
            "Put over HTTP": (lambda token: http_waves(node, token, "PUT"), 20),
            "Get over HTTP": (lambda token: http_waves(node, token, "GET"), 40),
            "Range over gRPC": (lambda token: grpc_waves(node, token), 40),
        }
        with cluster:
            cluster.start()
            tokens = create_tokens(node, arguments.padding)
            print(f"| Request | Stored token, CPU µs | JWT of {len(tokens[1]):,} B | Control |")
            print("| --- | --- | --- | --- |")
            for title, (client, waves) in rows.items():
                cells = measure(node, list(map(client, tokens)), waves, arguments.rounds)
                print(f"| {title} | {cells} |", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
