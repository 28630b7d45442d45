"""Skewed host clocks. A node reads one through the ``clock_jumps.c`` shim."""

from __future__ import annotations

import struct
from pathlib import Path

MAX_SKEW_SECONDS = 300


class HostClock:
    """The wall clock of one node's host."""

    def __init__(self, path: Path, offset_seconds: int) -> None:
        self.path = path
        path.write_bytes(bytes(8))
        self.set(offset_seconds)

    def set(self, offset_seconds: int) -> None:
        """Set the clock's offset from the real time."""
        self.offset_seconds = offset_seconds
        with self.path.open("r+b", buffering=0) as file:
            file.write(struct.pack("=q", offset_seconds))
