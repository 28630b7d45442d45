"""The file that marks a data directory as protected by TLS.

A node without TLS serves every client and every peer, so a forgotten ``--secure`` would expose all
data. A strict start and the restore of a strict cluster's data therefore leave this marker, and a
node without TLS refuses to start on it. Only its existence counts.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.system.file_status import exists
from anchor.system.fsync import sync_directory

if TYPE_CHECKING:
    from pathlib import Path

TLS_MARKER_FILE = "tls-required"


def requires_tls(directory: Path) -> bool:
    """Return whether the data directory has the marker. Raises OSError if that is unknown."""
    return exists(directory / TLS_MARKER_FILE)


def set_requires_tls(directory: Path, *, is_required: bool) -> None:
    """Durably create or remove the marker. Blocking; raises OSError."""
    if requires_tls(directory) == is_required:
        return
    if is_required:
        (directory / TLS_MARKER_FILE).touch(mode=0o600)
    else:
        (directory / TLS_MARKER_FILE).unlink()
    sync_directory(directory)
