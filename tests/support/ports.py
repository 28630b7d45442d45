"""Allocates ports so that no two test processes get the same one.

Tests run in parallel, and a node that is starting or stopped does not hold its port. A process
therefore claims a whole block by binding the block's first port with UDP, and allocates only the
others. The blocks lie below the kernel's ephemeral range.
"""

from __future__ import annotations

import atexit
import random
import socket
from collections import deque
from contextlib import suppress

HTTP_PORT_OFFSET = 1000  # ``--cluster`` puts each client port this far above the peer port
_BLOCK_SIZE = 50
# Blocks start in every second thousand; the next thousand holds their client ports.
_BLOCK_STARTS = [
    first for low in range(10_000, 32_000, 2000) for first in range(low, low + 1000, _BLOCK_SIZE)
]
_MAX_CLAIMS = 10  # blocks per process, of 220; by then the ports of its oldest block are free again


class Ports:
    """The port blocks that this process has claimed."""

    def __init__(self) -> None:
        self._claims: deque[socket.socket] = deque()
        self._unused = range(0)

    def receive(self, count: int) -> int:
        """Allocate ``count`` consecutive ports and their client ports, and return the first."""
        if count >= _BLOCK_SIZE:
            raise ValueError(f"{count} ports are more than a block of {_BLOCK_SIZE - 1}")
        while True:
            if len(self._unused) < count:
                self._claim()
            taken, self._unused = self._unused[:count], self._unused[count:]
            if all(_is_free(port + offset) for port in taken for offset in (0, HTTP_PORT_OFFSET)):
                return taken[0]

    def close(self) -> None:
        """Release all blocks."""
        while self._claims:
            self._claims.popleft().close()

    def _claim(self) -> None:
        """Claim another block."""
        if len(self._claims) == _MAX_CLAIMS:
            self._claims.popleft().close()
        for first in random.SystemRandom().sample(_BLOCK_STARTS, len(_BLOCK_STARTS)):
            claim = socket.socket(type=socket.SOCK_DGRAM)
            with suppress(OSError):
                claim.bind(("127.0.0.1", first))
                self._claims.append(claim)
                self._unused = range(first + 1, first + _BLOCK_SIZE)
                return
            claim.close()
        raise OSError("other tests have claimed all ports")


def _is_free(port: int) -> bool:
    """Return whether a server could listen on the port."""
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


_ports = Ports()
atexit.register(_ports.close)


def consecutive_ports(count: int) -> int:
    """Return the first of ``count`` consecutive free ports, whose client ports are free too."""
    return _ports.receive(count)


def free_ports(count: int) -> list[int]:
    """Return ``count`` free ports, in no particular order."""
    half = (count + 1) // 2
    first = _ports.receive(half) if count else 0
    return [first + offset + number for offset in (0, HTTP_PORT_OFFSET) for number in range(half)][
        :count
    ]
