"""The external resource that the locks protect, which checks fencing tokens.

As the manual recommends, it rejects a write whose token is lower than one it has seen. It records
every write and the interval in which each holder believed that it had the lock. All times come from
the machine's monotonic clock, which all processes share.
"""

from __future__ import annotations

import json
import threading
import time
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from pathlib import Path


class Turn(NamedTuple):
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


class Use(NamedTuple):
    """A write to the resource, and whether it was accepted."""

    at: float
    turn: str
    lock: str
    token: int
    is_accepted: bool


class Resource:
    """A thread-safe resource for any number of holders.

    Once ``is_closing`` is set, it tells each holder to stop.
    """

    def __init__(self) -> None:
        self.is_closing = False
        self._turns: dict[str, Turn] = {}
        self.uses: list[Use] = []
        self._highest: dict[str, int] = {}
        self._lock = threading.Lock()

    def all_turns(self) -> list[Turn]:
        """Return all acquisitions so far."""
        with self._lock:
            return [*self._turns.values()]

    def answer(self, request: dict[str, Any]) -> str:
        """Record a holder's action and return ``continue`` or ``stop``.

        The actions are ``acquire`` (sent before it waits for a lock), ``write`` and ``release``.
        """
        turn = Turn(**request["acquisition"])
        with self._lock:
            if request["action"] != "acquire":
                known = self._turns.get(turn.name, turn)
                self._turns[turn.name] = turn._replace(began=known.began)
            if request["action"] == "write":
                is_accepted = turn.token >= self._highest.get(turn.lock, 0)
                if is_accepted:
                    self._highest[turn.lock] = turn.token
                use = Use(time.monotonic(), turn.name, turn.lock, turn.token, is_accepted)
                self.uses.append(use)
        return "stop" if self.is_closing else "continue"

    def keep(self, path: Path) -> None:
        """Write all acquisitions and writes to a file, as JSON lines."""
        with self._lock, path.open("w") as file:
            for turn in self._turns.values():
                file.write(json.dumps(turn._asdict()) + "\n")
            for use in self.uses:
                file.write(json.dumps(use._asdict()) + "\n")
