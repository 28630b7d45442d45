"""Applies a stopped node's log to a copy of its state, to learn what a recovery would keep."""

from __future__ import annotations

import shutil
from collections import deque
from contextlib import closing
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from anchor.backup.new_history import Inherited, inherited_from
from anchor.fsm import (
    BumpRevision,
    FsmError,
    SetAccess,
    StateMachine,
    Transaction,
    Write,
    decode_batch,
)
from anchor.raft import EntryKind
from anchor.storage.errors import StorageError
from anchor.storage.hard_links import TableLinker
from anchor.storage.log_replay import FailedEntry, read_entries, replay_log
from anchor.storage.state.checkpoint import make_checkpoint
from anchor.storage.state.database import RocksState

if TYPE_CHECKING:
    from pathlib import Path

    from anchor.raft import Entry, LogStorage

_MAX_NAMED_KEYS = 5


@dataclass(slots=True)
class Losses:
    """What the log holds from a failed entry on. ``keys`` has only the first few."""

    writes: int = 0
    transactions: int = 0
    access_changes: int = 0
    membership_changes: int = 0
    other_commands: int = 0
    unreadable_entries: int = 0
    keys: list[bytes] = field(default_factory=list)
    bumped_revision: int = 0  # by an earlier recovery

    def add(self, entry: Entry) -> None:
        """Count the contents of an entry."""
        self.membership_changes += entry.kind is EntryKind.CONFIGURATION
        if entry.kind is not EntryKind.COMMAND:
            return
        try:
            batch = decode_batch(entry.payload)
        except Exception:  # noqa: BLE001 - the bug may be in the decoder
            self.unreadable_entries += 1
            return
        keys = [key for key, *_ in batch.writes]
        for command in batch.others:
            match command:
                case Write():
                    keys.append(command.key)
                case Transaction():
                    self.transactions += 1
                case SetAccess():
                    self.access_changes += 1
                case BumpRevision():
                    self.bumped_revision = max(self.bumped_revision, command.by_clock)
                case _:
                    self.other_commands += 1
        self.writes += len(keys)
        self.keys = list(dict.fromkeys(self.keys + keys))[:_MAX_NAMED_KEYS]


class Rehearsal(NamedTuple):
    """The state at the end of the log, or else before the ``failed`` entry."""

    inherited: Inherited
    failed: FailedEntry | None
    losses: Losses


def rehearse_on_copy(state_path: Path, log: LogStorage) -> Rehearsal:
    """Replay the log, whose last entries may be uncommitted. Blocking. Raises StorageError."""
    # If this process dies, the node deletes the copy as an unfinished generation.
    path = state_path.with_name("rehearsal")
    shutil.rmtree(path, ignore_errors=True)
    try:
        linker = TableLinker(lambda: shutil.disk_usage(path).free, deque())
        make_checkpoint(state_path, path, linker)
        with closing(RocksState(path)) as copy:
            machine = StateMachine(copy)
            failed = replay_log(machine, copy, log, log.last_index())
            while machine.purge():
                pass
            inherited = inherited_from(machine, copy)
    except FsmError as error:
        raise StorageError(f"{state_path}: cannot be read: {error}") from None
    finally:
        shutil.rmtree(path, ignore_errors=True)
    losses = Losses()
    if failed is not None:
        for entry in read_entries(log, failed.log_index, log.last_index()):
            losses.add(entry)
    return Rehearsal(inherited, failed, losses)
