"""Simulates distant sites on one machine by putting a delaying relay before each peer port.

Each node has its own link. Client connections are not delayed.
"""

from __future__ import annotations

import subprocess
import sys
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

BYTES_PER_SECOND = 12_500_000  # 100 Mbit/s


@contextmanager
def links(round_trip_ms: int) -> Iterator[Callable[[int], int]]:
    """Yield a function that starts a relay to a port and returns the relay's own port."""
    relays: list[subprocess.Popen[bytes]] = []

    def link_to(port: int) -> int:
        arguments = (port, BYTES_PER_SECOND, round_trip_ms / 2000)
        relay = subprocess.Popen(
            [sys.executable, "-m", "tests.transport.relay", *map(str, arguments)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        relays.append(relay)
        assert relay.stdout is not None
        return int(relay.stdout.readline())

    try:
        yield link_to
    finally:
        for relay in relays:
            relay.kill()
            relay.communicate()
