"""A fake systemd notification socket for a service of ``Type=notify``."""

from __future__ import annotations

import socket
import struct
from pathlib import Path
from typing import NamedTuple, Self

RECEIVE_SECONDS = 60.0
_CREDENTIALS = struct.Struct("3i")  # struct ucred: process, user, group


class Notification(NamedTuple):
    """A notification, and the sender's PID as reported by the kernel."""

    process_id: int
    lines: list[str]


class FakeServiceManager:
    """The socket, and the environment variables that point a service to it."""

    def __init__(
        self, path: Path, *, abstract: bool = False, watchdog_seconds: float = 60.0
    ) -> None:
        self.watchdog_seconds = watchdog_seconds
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        self._socket.settimeout(RECEIVE_SECONDS)
        self._socket.bind(f"\0{path}" if abstract else str(path))
        self.variables = {
            "NOTIFY_SOCKET": f"@{path}" if abstract else str(path),
            "WATCHDOG_USEC": str(round(watchdog_seconds * 1e6)),
        }

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._socket.close()

    def receive(self) -> Notification:
        """Wait for the next notification."""
        content, ancillary, _, _ = self._socket.recvmsg(4096, socket.CMSG_SPACE(_CREDENTIALS.size))
        process_id, _, _ = _CREDENTIALS.unpack(ancillary[0][2])
        return Notification(process_id, content.decode().split("\n"))

    def wait_for(self, line: str) -> Notification:
        """Wait for a notification that contains this line."""
        while line not in (notification := self.receive()).lines:
            pass
        return notification
