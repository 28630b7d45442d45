"""Keeps the newest witness record that this node has seen, so that a restart does not forget it.

A record that is older than this one was rolled back. The file has one line that says whether that
has happened, followed by the record with its checksum. Raft's safety does not depend on the file,
so it is written in the background, and a failure to write it is only a warning.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, NamedTuple

import gevent
from gevent.event import Event

from anchor.raft import WitnessRecord
from anchor.storage.directory import WITNESS_FILE
from anchor.system.fsync import atomic_write

if TYPE_CHECKING:
    from pathlib import Path

    from anchor.node.events import Events

RETRY_SECONDS = 1.0
_MAX_FILE_BYTES = 1 << 16
_TRUSTED, _ROLLED_BACK = b"trusted", b"rolled back"


class Seen(NamedTuple):
    """The newest trusted record, and whether an older one was read after it."""

    record: WitnessRecord
    is_rolled_back: bool


class WitnessMemory:
    """The file in the data directory. ``run`` writes what was last passed to ``update``."""

    def __init__(self, directory: Path, events: Events) -> None:
        self._path = directory / WITNESS_FILE
        self._events = events
        self._changed = Event()
        self.seen = self._load()

    def update(self, seen: Seen) -> None:
        """Have this stored soon. Never switches greenlets."""
        if seen != self.seen:
            self.seen = seen
            self._changed.set()

    def store_now(self, seen: Seen) -> None:
        """Store this before the node stops. Blocks the event loop."""
        self.seen = seen
        self._write(seen)

    def run(self) -> None:
        """Store each update, forever."""
        has_failed = False
        while True:
            self._changed.wait()
            self._changed.clear()
            failure = gevent.get_hub().threadpool.apply(self._write, (self.seen,))
            if failure and not has_failed:
                self._warn(f"cannot write {self._path}: {failure}; retrying")
            if has_failed := bool(failure):
                gevent.sleep(RETRY_SECONDS)
                self._changed.set()

    def _write(self, seen: Seen) -> str:
        """Return the error, or "" on success."""
        try:
            with atomic_write(self._path) as file:
                file.write(_ROLLED_BACK if seen.is_rolled_back else _TRUSTED)
                file.write(b"\n" + seen.record.encode())
        except OSError as error:
            return error.strerror or str(error)
        return ""

    def _load(self) -> Seen | None:
        try:
            with self._path.open("rb") as file:
                verdict, _, record = file.read(_MAX_FILE_BYTES).partition(b"\n")
            return Seen(WitnessRecord.decode(record), verdict != _TRUSTED)
        except FileNotFoundError:
            return None
        except (OSError, ValueError) as error:
            self._warn(
                f"cannot read {self._path}: {error}; this node cannot tell whether the witness "
                "was rolled back while it was down"
            )
            return None

    def _warn(self, message: str) -> None:
        self._events.emit("disk", message, logging.WARNING)
