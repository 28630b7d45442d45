"""Allocates ports so that no two test processes get the same one.

Tests run in parallel, and a node that is starting or stopped does not hold its port. A process
therefore claims a whole block by binding the block's first port with UDP, which no test uses
otherwise. The blocks lie below the kernel's ephemeral range.
"""

from __future__ import annotations

import random
import socket
from collections import deque
from contextlib import suppress

HTTP_ABOVE = 1000  # ``--cluster`` puts each client port this far above the peer port
_BLOCK = 50
# Blocks start in every second thousand; the next thousand holds their client ports.
_FIRSTS = [first for low in range(10_000, 32_000, 2000) for first in range(low, low + 1000, _BLOCK)]
_CLAIMS = 10  # blocks per process, of 220; by then the ports of its oldest block are free again


class Ports:
    """The port blocks that this process has claimed."""

    def __init__(self) -> None:
        self._claims: deque[socket.socket] = deque()
        self._left = range(0)

    def take(self, count: int) -> int:
        """Allocate ``count`` consecutive ports and their client ports, and return the first."""
        if count > _BLOCK:
            raise ValueError(f"{count} ports are more than a block of {_BLOCK}")
        while True:
            if len(self._left) < count:
                self._claim()
            taken, self._left = self._left[:count], self._left[count:]
            if all(_is_free(port + above) for port in taken for above in (0, HTTP_ABOVE)):
                return taken[0]

    def close(self) -> None:
        """Release all blocks."""
        while self._claims:
            self._claims.popleft().close()

    def _claim(self) -> None:
        """Claim another block."""
        if len(self._claims) == _CLAIMS:
            self._claims.popleft().close()
        for first in random.SystemRandom().sample(_FIRSTS, len(_FIRSTS)):
            claim = socket.socket(type=socket.SOCK_DGRAM)
            with suppress(OSError):
                claim.bind(("127.0.0.1", first))
                self._claims.append(claim)
                self._left = range(first, first + _BLOCK)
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


def ports_in_a_row(count: int) -> int:
    """Return the first of ``count`` consecutive free ports, whose client ports are free too."""
    return _ports.take(count)


def free_ports(count: int) -> list[int]:
    """Return ``count`` free ports, in no particular order."""
    half = (count + 1) // 2
    first = _ports.take(half) if count else 0
    return [first + above + number for above in (0, HTTP_ABOVE) for number in range(half)][:count]
