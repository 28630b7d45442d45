"""The probe tells a port whose process is slow from one that is closed or silent."""

from __future__ import annotations

import socket

from anchor.transport.outgoing.channel import ProbeResult, probe


def test_a_slow_process_a_silent_host_and_a_closed_port_differ() -> None:
    with socket.create_server(("127.0.0.1", 0), backlog=0) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        assert probe(address, 60) is ProbeResult.ACCEPTED  # although nothing calls accept
        assert probe(address, 0.05) is ProbeResult.TIMED_OUT  # a full backlog drops the SYN
    assert probe(address, 60) is ProbeResult.FAILED


def test_an_invalid_address_fails() -> None:
    assert probe("no port", 60) is ProbeResult.FAILED
