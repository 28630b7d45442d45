"""Asks CoreDNS and Prometheus which instances they have found."""

import socket
import struct

from tests.support.agent import discovery_page as page
from tests.support.agent.discovery_programs import running
from tests.support.cluster.processes import RESPONSE_SECONDS
from tests.support.programs.debian import require_packages
from tests.support.programs.prometheus import find_series

A, SRV = 1, 33


def read_name(message, offset):
    """Return a name in a DNS message and the offset after it (RFC 1035 §4.1.4)."""
    size = message[offset]
    if size >= 0xC0:
        return read_name(message, (size & 0x3F) << 8 | message[offset + 1])[0], offset + 2
    if not size:
        return "", offset + 1
    rest, end = read_name(message, offset + 1 + size)
    return f"{message[offset + 1 : offset + 1 + size].decode()}.{rest}", end


def records(port, name, kind):
    """Return the TTL of each address (A), or of each target and port (SRV)."""
    labels = b"".join(bytes([len(each)]) + each.encode() for each in name.split("."))
    query = struct.pack("!6H", 1, 0, 1, 0, 0, 0) + labels + struct.pack("!2H", kind, 1)
    with socket.create_connection(("127.0.0.1", port), RESPONSE_SECONDS) as sock:
        sock.sendall(len(query).to_bytes(2) + query)
        size = int.from_bytes(sock.recv(2, socket.MSG_WAITALL))
        with sock.makefile("rb") as stream:
            message = stream.read(size)
    found, offset = {}, len(query)
    for _ in range(int.from_bytes(message[6:8])):
        offset = read_name(message, offset)[1] + 10
        ttl, size = struct.unpack_from("!IH", message, offset - 6)
        data = message[offset : offset + size]
        if kind == A:
            found[socket.inet_ntoa(data)] = ttl
        else:
            found[read_name(message, offset + 6)[0], int.from_bytes(data[4:6])] = ttl
        offset += size
    return found


def running_prometheus(directory, address, changes):
    program = require_packages("trixie", "prometheus") / "usr/bin/prometheus"
    text = page.file_text("prometheus.yml", {"10s": "1s", **changes})
    (directory / "prometheus.yml").write_text(f"global: {{scrape_interval: 1s}}\n{text}")
    flags = "--config.file=prometheus.yml", "--storage.tsdb.path=metrics", "--log.level=warn"
    return running([program, *flags, f"--web.listen-address={address}"], directory)


def scraped(address):
    """Return the labels and the value of each series that the test servers have delivered."""
    series = find_series(address, "server_pid")
    return [(each["metric"], int(each["value"][1])) for each in series]
