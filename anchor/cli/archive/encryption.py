"""Keeps a restore from turning encrypted backups into unencrypted ones.

A backup has no flags, so the restored node may lack ``--backup-recipient``. If the restore knows
that node's backup flags, it asks. Otherwise it leaves the public key of ``--identity`` in the data
directory (:mod:`anchor.backup.scheduled.encryption`).
"""

from __future__ import annotations

from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.backup.locations import LocationError, Problem, open_location
from anchor.backup.locations.backups import list_full_backups
from anchor.backup.scheduled.encryption import record_recipients
from anchor.backup.scheduled.launcher import is_hung
from anchor.cli.serve import service_user
from anchor.cli.terminal.output import ask, may_ask
from anchor.storage import StorageError
from anchor.system import mounts

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from anchor.backup.locations.backups import FullBackup
    from anchor.settings import Settings

DIRECTORY_TIMEOUT_SECONDS = 30.0  # as long as S3 may take to respond


def end_encrypted(backups: Iterable[FullBackup]) -> bool:
    """Return whether the newest backup of any of their clusters is encrypted."""
    newest = {each.cluster: each for each in sorted(backups, key=attrgetter("started_at"))}
    return any(each.is_encrypted for each in newest.values())


def ask_about_location(settings: Settings, source: Path | str | None) -> bool:
    """Ask if the node's location has encrypted backups, and return whether the user was asked.

    ``source`` is the location of the restored backup, which may be an old copy. It is None for a
    file from ``snapshot save``. That shows nothing, so an unreadable location needs a decision too.
    Raises StorageError if the user does not confirm.
    """
    location = settings.backup_to
    if location is None or settings.backup_recipients or _address(location) == _address(source):
        return False
    try:
        if not end_encrypted(_backups_in(location)):
            return False
        _confirm(settings, "the latest backups in --backup-to are encrypted")
    except LocationError as error:
        if source is not None:
            return False
        _confirm(settings, f"the cluster's backups may be encrypted ({error})")
    return True


def _address(location: Path | str | None) -> Path | str | None:
    """Normalize a location without accessing it."""
    return location.absolute() if isinstance(location, Path) else location and location.rstrip("/")


def _backups_in(location: Path | str) -> list[FullBackup]:
    """Raises LocationError, also for a mount that hangs or is not in use."""
    if isinstance(location, Path):
        if is_hung(location, DIRECTORY_TIMEOUT_SECONDS):
            raise LocationError(Problem.DOWN, str(location), "it does not respond")
        try:
            mounts.check_mounted(location)
        except OSError as error:
            raise LocationError(Problem.DOWN, str(location), str(error.strerror)) from None
    with service_user.for_backups(location):
        return list_full_backups(open_location(location))


def recipients_to_keep(settings: Settings, identities: Sequence[object]) -> tuple[str, ...]:
    """Return the keys with which encrypted backups continue, unless the node's flags decide that.

    Raises StorageError if the flags turn encryption off, and the user does not confirm that.
    """
    if settings.backup_recipients:
        return ()
    if settings.backup_to is None:
        return tuple(str(each.to_public()) for each in identities if hasattr(each, "to_public"))
    _confirm(settings, "this backup or the cluster's latest is encrypted")
    return ()


def _confirm(settings: Settings, finding: str) -> None:
    problem = (
        f"{finding}, but this node has no --backup-recipient, so it would write all keys "
        f"unencrypted to {settings.backup_to}"
    )
    if not (may_ask() and ask(f"warning: {problem}. Continue?")):
        raise StorageError(
            f"{problem}; add that option to the node's settings, or pass --skip-encryption-check"
        )


def keep_recipients(settings: Settings, recipients: tuple[str, ...]) -> None:
    """Leave the keys in the restored data directory. Raises OSError."""
    if recipients:
        record_recipients(settings.directory, {settings.node_id: recipients})
        print("Backups stay encrypted. Start all nodes with their --backup-recipient.", flush=True)
