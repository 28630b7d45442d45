"""Tells the service manager how the service is that it has started: sd_notify(3) of systemd.

It names a socket in the environment, and how often it wants to hear that all is well. Whatever else
this process starts shall not speak for it, so the variables are taken out of there.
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
    """Whoever wants to be told; nobody, if nothing in the environment says so."""

    def __init__(self, environ: MutableMapping[str, str]) -> None:
        names = (_SOCKET, _INTERVAL, _PROCESS)
        self._variables = {name: environ.pop(name) for name in names if name in environ}
        address = os.fsencode(self._variables.get(_SOCKET, ""))
        self._address = b"\0" + address[1:] if address.startswith(b"@") else address

    @property
    def listens(self) -> bool:
        """Whether there is anybody to tell."""
        return bool(self._address)

    @property
    def watchdog_seconds(self) -> float:
        """Within which time it wants WATCHDOG=1, or else starts the service anew; 0: never."""
        interval = self._variables.get(_INTERVAL, "")
        return int(interval) / 1e6 if interval.isdecimal() else 0.0

    def tell(self, *lines: str) -> None:
        """Tell it this, like READY=1; nothing can be done where it does not get there."""
        if self._address:
            with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as way:
                way.sendto("\n".join(lines).encode(), self._address)

    def give_back(self, environ: MutableMapping[str, str]) -> None:
        """Let the program that takes the place of this one tell it."""
        environ.update(self._variables)
