"""Clocks of hosts that are wrong and jump; ``clock_jumps.c`` has a node go by one."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

MAX_SKEW_SECONDS = 300


class HostClock:
    """The clock of one node's host."""

    def __init__(self, path: Path, offset_seconds: int) -> None:
        self.path = path
        path.write_bytes(bytes(8))
        self.set(offset_seconds)

    def set(self, offset_seconds: int) -> None:
        """Let it jump."""
        self.offset_seconds = offset_seconds
        with self.path.open("r+b", buffering=0) as file:
            file.write(struct.pack("=q", offset_seconds))
