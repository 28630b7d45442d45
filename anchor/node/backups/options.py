"""The settings for scheduled backups."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from anchor.settings import Settings


@dataclass(frozen=True, slots=True)
class BackupOptions:
    """Scheduled backups are off if ``location`` is None. A string is an S3 address."""

    location: Path | str | None = None
    interval_seconds: float = 21_600.0
    keep: int = 28
    command: tuple[str, ...] = ()
    continuous: bool = False
    recipients: tuple[str, ...] = ()  # age public keys
    verify_interval_seconds: float = 0.0  # of the restore check; 0 turns it off

    @property
    def address(self) -> str:
        """The location, whatever the working directory is."""
        return (
            self.location
            if isinstance(self.location, str)
            else str(Path(self.location or "").absolute())
        )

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
