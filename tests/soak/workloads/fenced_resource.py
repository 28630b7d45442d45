"""The external resource that the locks protect, which checks fencing tokens.

As the manual recommends, it rejects a write whose token is lower than one it has seen. It records
every write and the interval in which each holder believed that it had the lock. All times come from
the machine's monotonic clock, which all processes share.
"""

from __future__ import annotations

import json
import threading
import time
from pathlib import Path
from typing import Any, NamedTuple


class Acquisition(NamedTuple):
    """One interval in which a client believed that it held a lock."""

    name: str
    lock: str
    token: int
    began: float
    ended: float  # when it released the lock, or its guarantee ran out

    @property
    def holder(self) -> str:
        """The client's name."""
        return self.name.partition("/")[0]


class ResourceWrite(NamedTuple):
    """A write to the resource, and whether it was accepted."""

    at: float
    acquisition: str
    lock: str
    token: int
    is_accepted: bool


class Resource:
    """A thread-safe resource for any number of holders.

    Once ``is_closing`` is set, it tells each holder to stop.
    """

    def __init__(self) -> None:
        self.is_closing = False
        self._acquisitions: dict[str, Acquisition] = {}
        self.writes: list[ResourceWrite] = []
        self._highest_tokens: dict[str, int] = {}
        self._lock = threading.Lock()

    def all_acquisitions(self) -> list[Acquisition]:
        """Return all acquisitions so far."""
        with self._lock:
            return [*self._acquisitions.values()]

    def handle(self, request: dict[str, Any]) -> str:
        """Record a holder's action and return ``continue`` or ``stop``.

        The actions are ``acquire`` (sent before it waits for a lock), ``write`` and ``release``.
        """
        acquisition = Acquisition(**request["acquisition"])
        with self._lock:
            if request["action"] != "acquire":
                known = self._acquisitions.get(acquisition.name, acquisition)
                self._acquisitions[acquisition.name] = acquisition._replace(began=known.began)
            if request["action"] == "write":
                is_accepted = acquisition.token >= self._highest_tokens.get(acquisition.lock, 0)
                if is_accepted:
                    self._highest_tokens[acquisition.lock] = acquisition.token
                write = ResourceWrite(
                    time.monotonic(),
                    acquisition.name,
                    acquisition.lock,
                    acquisition.token,
                    is_accepted,
                )
                self.writes.append(write)
        return "stop" if self.is_closing else "continue"

    def save(self, path: Path) -> None:
        """Write all acquisitions and writes to a file, as JSON lines."""
        with self._lock, path.open("w") as file:
            for acquisition in self._acquisitions.values():
                file.write(json.dumps(acquisition._asdict()) + "\n")
            for write in self.writes:
                file.write(json.dumps(write._asdict()) + "\n")
