"""The settings for scheduled backups."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

    from anchor.settings import Settings


@dataclass(frozen=True, slots=True)
class BackupOptions:
    """Scheduled backups are off if ``directory`` is None."""

    directory: Path | None = None
    interval_seconds: float = 21_600.0
    keep: int = 28
    command: tuple[str, ...] = ()

    @classmethod
    def from_settings(cls, settings: Settings) -> BackupOptions:
        """Build the options from the node's settings."""
        interval_seconds = settings.backup_every_ms / 1000
        return cls(settings.backup_to, interval_seconds, settings.backup_keep, settings.backup_then)
