"""The settings of the backups, and what the backups need from the node that runs them."""

from __future__ import annotations

from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Literal, Protocol

if TYPE_CHECKING:
    from anchor.fsm import StateMachine
    from anchor.raft import Raft
    from anchor.settings import Settings
    from anchor.storage import DataDirectory, Snapshot
    from anchor.transport import Transport


@dataclass(frozen=True, slots=True)
class BackupOptions:
    """Scheduled backups are off if ``location`` is None. A string is an S3 address."""

    location: Path | str | None = None
    interval_seconds: float = 21_600.0
    keep: int = 28
    command: tuple[str, ...] = ()
    continuous: bool = False
    recipients: tuple[str, ...] = ()  # the flag's age public keys; see ``encryption.py``
    verify_interval_seconds: float = 0.0  # of the restore check; 0 turns it off

    @property
    def address(self) -> str:
        """The location, whatever the working directory is."""
        location = self.location
        return location if isinstance(location, str) else str(Path(location or "").absolute())

    @property
    def description(self) -> str:
        """The location, as messages name it."""
        kind = "location" if isinstance(self.location, str) else "directory"
        return f"the backup {kind} {self.location}"

    @classmethod
    def from_settings(cls, settings: Settings) -> BackupOptions:
        """Build the options from the node's settings."""
        return cls(
            settings.backup_to,
            settings.backup_every_ms / 1000,
            settings.backup_keep,
            settings.backup_then,
            settings.backup_continuous,
            settings.backup_recipients,
            settings.backup_verify_every_ms / 1000,
        )


class EventLog(Protocol):
    """See :class:`anchor.node.events.Events`."""

    def emit(
        self, kind: Literal["snapshot"], message: str, level: int = ..., **fields: object
    ) -> None: ...


class HeldSnapshot(AbstractContextManager["HeldSnapshot"], Protocol):
    """A snapshot whose files are kept until ``release`` or the end of a ``with`` block."""

    snapshot: Snapshot

    def release(self) -> None: ...


@dataclass(frozen=True, slots=True)
class Host:
    """The parts of a node. It takes a snapshot after ``snapshot_bytes`` of log."""

    backups: BackupOptions
    directory: DataDirectory
    raft: Raft
    machine: StateMachine
    transport: Transport
    events: EventLog
    version: str
    snapshot_bytes: int
