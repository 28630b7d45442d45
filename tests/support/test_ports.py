"""No port is allocated to two tests."""

from __future__ import annotations

import json
import socket
import subprocess
import sys

import pytest

from tests.support.ports import HTTP_PORT_OFFSET, Ports, free_ports

pytestmark = pytest.mark.system

ALLOCATE_PORTS = """
import json, sys
from tests.support.ports import free_ports
print(json.dumps([port for _ in range(60) for port in free_ports(6)]), flush=True)
sys.stdin.read()
"""


def test_parallel_processes_never_share_a_port() -> None:
    """This holds although no process listens on its ports."""
    ours = [port for _ in range(60) for port in free_ports(6)]
    others = [
        subprocess.Popen(
            [sys.executable, "-c", ALLOCATE_PORTS], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        for _ in range(4)
    ]
    try:
        allocated = ours + [
            port for other in others for port in json.loads(other.stdout.readline())
        ]  # type: ignore[union-attr]
    finally:
        for other in others:
            other.communicate()
    assert free_ports(0) == []
    assert len(set(allocated)) == len(allocated) == 5 * 60 * 6


def test_a_port_in_use_is_skipped() -> None:
    ports = Ports()
    first = ports.receive(2)
    with socket.create_server(("127.0.0.1", first + 3 + HTTP_PORT_OFFSET)):
        assert ports.receive(2) >= first + 4
    ports.close()


def test_the_first_port_of_a_block_is_free_for_udp_too() -> None:
    ports = Ports()
    port = ports.receive(1)
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", port))
        assert server.getsockname()[1] == port
    ports.close()
