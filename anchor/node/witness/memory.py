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

from anchor.node.membership.stale_directory import stale_directory_message
from anchor.node.witness_status import lost_survivor_advice
from anchor.raft import Role, WitnessRecord
from anchor.storage.directory import WITNESS_FILE
from anchor.system.fsync import atomic_write

if TYPE_CHECKING:
    from pathlib import Path

    from anchor.node.dependencies import NodeDependencies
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


def reason_to_stop(deps: NodeDependencies, record: WitnessRecord | None) -> str:
    """Return why this node must stop, or "".

    If another holder has the writes, the directory is marked as stale, so that it can rejoin.

    No peer knows what a degraded cluster has committed, but the record's floor is a committed
    entry. Every holder that the record names has stored it, and every later leader has it. A node
    that lacks it was rolled back, or was elected by one that was. It must not serve, or the
    revision would fall.
    """
    raft, directory, witness = deps.raft, deps.directory, deps.raft.configuration.witness
    if record is None or witness is None or record.witness_id != witness.id or record.is_fenced:
        return ""
    is_holder = (raft.id, directory.identity.incarnation) in record.holders
    is_later_leader = raft.role is Role.LEADER and raft.term >= record.term
    (term, index), log = record.floor, raft.log
    if not (is_holder or is_later_leader) or index < directory.log.first_index():
        return ""
    if index <= log.last_index and log.term(index) == term:
        return ""
    lost = (
        f"the witness at {witness.location} recorded that entry {index} of term {term} was "
        f"committed, but the log of {raft.id} lacks it and ends at {log.last_index}"
    )
    if is_holder and len(record.holders) > 1:
        directory.mark_stale(lost)
        return stale_directory_message(directory, deps.peers)
    return (
        f"{lost}: a data directory was rolled back to an older copy, and acknowledged writes are "
        f"lost. Bring the newer disk back if you can. Otherwise "
        + lost_survivor_advice(deps.backups)
    )
