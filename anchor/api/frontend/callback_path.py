"""Has clients that ask at the same time served without a greenlet for each, in a front process.

It does what :mod:`anchor.node.requests.callbacks` does in the node's own.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.node.requests.callbacks import Asked, Line, tell
from anchor.replica.errors import NodeError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.api.frontend.remote_store import FrontStore
    from anchor.node.consistency import Consistency


class FrontAmongOthers:
    """All who wait like that in one front process."""

    def __init__(self, store: FrontStore) -> None:
        self._store = store
        self._line = Line(self._tell)

    @property
    def serves_one(self) -> bool:
        """Whether who was answered last was alone."""
        return self._store.serves_one

    def read(self, asked: Asked, timeout_seconds: float, consistency: Consistency) -> bool:
        """Have the owner read a key."""
        if self._store.serves_one:
            return False
        asked.wait_in(self._line, timeout_seconds)
        return self._store.read_for(asked, asked.key, consistency, timeout_seconds)

    def write(self, asked: Asked, command: bytes, timeout_seconds: float) -> bool:
        """Have the owner apply a command that writes the key."""
        if self._store.serves_one:
            return False
        asked.wait_in(self._line, timeout_seconds)
        asked.writes = True
        return self._store.write_for(asked, command, asked.key, timeout_seconds)

    def _tell(self, some: Sequence[tuple[Asked, Any]]) -> None:
        self._store.serves_one = self._line.is_of_one(self._store.greenlets_answered)
        for asked, outcome in some:
            if isinstance(outcome, NodeError):
                tell(asked, asked.failed, outcome)
            elif asked.writes:
                tell(asked, asked.done, outcome)
            else:
                record, revision = outcome
                if record is None or isinstance(record, bytes):
                    tell(asked, asked.found, record, revision)
                else:
                    asked.ask_alone()
