"""Sends status notifications to systemd; see sd_notify(3).

systemd passes the socket address and watchdog interval in environment variables. They are removed
from the environment, so that child programs cannot send notifications for the service.
"""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import MutableMapping

_SOCKET, _INTERVAL, _PROCESS = "NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"


class ServiceManager:
    """The connection to the service manager. It does nothing if the environment names none."""

    def __init__(self, environ: MutableMapping[str, str]) -> None:
        names = (_SOCKET, _INTERVAL, _PROCESS)
        # A program that replaces this one by ``exec`` needs them again.
        self.variables = {name: environ.pop(name) for name in names if name in environ}
        address = os.fsencode(self.variables.get(_SOCKET, ""))
        self._address = b"\0" + address[1:] if address.startswith(b"@") else address

    @property
    def is_enabled(self) -> bool:
        """Whether a service manager expects notifications."""
        return bool(self._address)

    @property
    def watchdog_seconds(self) -> float:
        """The interval within which WATCHDOG=1 must be sent to avoid a restart; 0 if disabled."""
        interval = self.variables.get(_INTERVAL, "")
        return int(interval) / 1e6 if interval.isdecimal() else 0.0

    def notify(self, *lines: str) -> None:
        """Send state lines such as READY=1. Delivery errors are ignored."""
        if self._address:
            with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
                sock.sendto("\n".join(lines).encode(), self._address)
