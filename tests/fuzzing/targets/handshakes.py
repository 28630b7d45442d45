"""The first bytes of a connection, which distinguish TLS from plain text.

An input is a byte that selects a port (client or peer, strict or permissive), followed by the bytes
to send. The connection then closes, since the fuzzer has no key to finish a handshake.
"""

from __future__ import annotations

import socket
import ssl
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from anchor.security.credentials import Credentials
from anchor.transport import TransportOptions
from anchor.transport.mtls import PeerTls
from tests.fuzzing.target import Target, require
from tests.fuzzing.targets.calls import TracebackCollector, collecting_tracebacks
from tests.support.api.both_parsers import fast_request
from tests.support.api.serving import Server, serving, shut_down_writing
from tests.support.etcd.grpc.raw_client import PREFACE, SETTINGS, frame
from tests.support.security.handshakes import hello_of
from tests.support.security.pki import create_pki, files_in
from tests.support.transport.harness import running_network

TIMEOUT_SECONDS = 10.0
ALERT = 0x15


class Ports:
    """The client and peer ports under test."""

    def __init__(
        self, servers: list[Server], others: list[int], collector: TracebackCollector
    ) -> None:
        self._servers = servers
        self._ports = [*(server.port for server in servers), *others]
        self._logged = [0] * len(servers)
        self._collector = collector

    def fuzz(self, data: bytes) -> set[str]:
        """Make one connection. Declared: a TLS alert, a plain-text response, or no response."""
        number = data[0] % len(self._ports) if data else 0
        received = b""
        address = "127.0.0.1", self._ports[number]
        with (
            socket.create_connection(address, TIMEOUT_SECONDS) as sock,
            suppress(ConnectionError),  # the server may close early
        ):
            sock.sendall(data[1:])
            shut_down_writing(sock)
            while more := sock.recv(1 << 16):
                received += more
        self._collector.check()
        if number < len(self._servers):
            self._check_server(number)
        if received[:1] == bytes((ALERT,)):
            return {f"{number}: alert {received[6:7].hex()}"}
        return {f"{number}: {received[: 3 if received[:1] < b' ' else 12]!r}"}

    def _check_server(self, number: int) -> None:
        server = self._servers[number]
        require(
            server.exchange(fast_request("GET", "none")).status in {400, 404},
            "the next client is not served",
        )
        fresh = server.log[self._logged[number] :]
        self._logged[number] += len(fresh)
        has_error = any("ERROR" in line or "Traceback" in line for line in fresh)
        require(not has_error, *fresh, "in the log")


@contextmanager
def open_target(_recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with the openings of TLS, HTTP/1 and HTTP/2 at each port as seeds."""
    with ExitStack() as stack:
        certificates = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "s"
        create_pki(certificates, "node1", "a", "b")
        secure = {"TEST_SECURE": str(certificates / "node1")}
        servers = [
            stack.enter_context(serving(secure)),
            stack.enter_context(serving({**secure, "TEST_PERMISSIVE": "1"})),
        ]
        collector = stack.enter_context(collecting_tracebacks())
        options = TransportOptions(silence_timeout_ms=60_000)
        net = stack.enter_context(running_network(options=options))
        for name, is_permissive in (("a", False), ("b", True)):
            credentials = Credentials(files_in(certificates / name), name)
            net.tls[name] = PeerTls(credentials, is_permissive=is_permissive)
            net.add(name)
        nodes = [int(each.address.rpartition(":")[2]) for each in net.members.values()]
        yield Target(Ports(servers, nodes, collector).fuzz, _seeds(), head_bytes=1)


def _seeds() -> list[bytes]:
    openings = [
        fast_request("GET", "k"),
        PREFACE + frame(SETTINGS, 0, 0),
        b"\x16",
        b"P",
        PREFACE[:9],
    ]
    openings += [hello_of("prime256v1", version) for version in (ssl.TLSVersion.TLSv1_2, LATEST)]
    openings.append(openings[-1] + openings[-1])
    return [bytes((number,)) + each for each in openings for number in range(4)]


LATEST = ssl.TLSVersion.TLSv1_3
