"""Checks and creates the directories of an installed node.

Shared storage is accessed as the service's user, because NFS treats root as ``nobody``.
"""

from __future__ import annotations

import os
import pwd
import re
import shutil
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.options.options import SETTINGS_FILE
from anchor.cli.serve import preflight, settings_file, systemd
from anchor.cli.serve.systemd import (
    CERTIFICATE_DIRECTORY,
    DATA_DIRECTORY,
    NAME,
    STATE,
    tree_without_links,
)
from anchor.cli.terminal.errors import StartError, print_error
from anchor.conventions.text import printable
from anchor.settings import LOCK_FILE, Settings
from anchor.system import mounts, shared_directory
from anchor.system.file_status import exists, is_dir

if TYPE_CHECKING:
    from collections.abc import Iterator


def check_path(flag: str, path: Path) -> None:
    """Raise StartError if the path is hidden from the service, or its storage is not mounted.

    An outage of the installed backups' storage must not prevent an upgrade or a new certificate.
    """
    if re.search(r"[\n\r]", str(path.absolute())):  # The rest would be a directive of the unit.
        raise StartError(
            f"{flag} {printable(str(path.absolute()))}: a unit of systemd cannot name a path with "
            "a line break; use another path"
        )
    if systemd.is_hidden(path.resolve()):
        raise StartError(
            f"{flag} {path}: the service cannot access this path; use one under {STATE}"
        )
    try:
        mounts.check_mounted(path)
    except OSError as error:
        installed = settings_file.read(SETTINGS_FILE).get("backup-to")
        if flag != "--backup-to" or path != Path(str(installed)):
            raise StartError(f"{flag} {path}: {error.strerror}") from None


def check_contents(settings: Settings) -> None:
    """Raise StartError if the witness directory is missing or the data does not suit the node."""
    from anchor.storage import directory, errors, inspection  # noqa: PLC0415 - loads RocksDB

    witness = preflight.witness_directory(settings)
    with systemd.acting_as_service():
        if witness is not None and not is_dir(witness):  # the service may not write to its parent
            raise StartError(
                f"--witness {witness}: is not a directory; create it on the shared storage, and "
                f"let the user {NAME} of every node write to it"
            )
        try:
            database = settings.directory / directory.RAFT_DATABASE
            inspection.check_live_identity(database, settings.node_id)
        except errors.StorageError as error:
            raise StartError(str(error)) from None


def check_data_directory(directory: Path) -> None:
    """Raise StartError if it holds other files, or if the service has its data elsewhere."""
    if exists(directory / LOCK_FILE):
        return
    if any(_names_in(directory)):
        raise StartError(f"--dir {directory}: is not empty and is not a node's data directory")
    before = Path(str(settings_file.read(SETTINGS_FILE).get("dir", DATA_DIRECTORY)))
    if exists(before / LOCK_FILE):
        raise StartError(
            f"--dir {directory}: is empty, but the service has data in {before}; stop the "
            f"service (systemctl stop {NAME}), then move that data there, or aside to start "
            "without it"
        )


def _names_in(directory: Path) -> Iterator[str]:
    with suppress(FileNotFoundError):
        yield from (path.name for path in directory.iterdir() if path.name != "lost+found")


def external(*locations: Path | str | None) -> list[Path]:
    """Return the locations that are directories outside the service's state directory."""
    return [path for path in locations if isinstance(path, Path) and not path.is_relative_to(STATE)]


def prepare(settings: Settings) -> Iterator[str]:
    """Make the directories usable for the service, and yield a message for each change."""
    for directory in filter(exists, (SETTINGS_FILE.parent, CERTIFICATE_DIRECTORY)):
        if not systemd.can_access(directory, os.R_OK):  # it was created under a strict umask
            directory.chmod(0o755)
            yield f"made {directory} readable"
    for directory in external(settings.directory.absolute()):
        if _chown_to_service(directory):
            yield f"changed the owner of {directory} to {NAME}"
    for directory in external(settings.backup_to):
        yield from _prepare_backup_directory(directory)


def _prepare_backup_directory(directory: Path) -> Iterator[str]:
    """Create the directory for the service. An existing one may be shared, and keeps its owner."""
    try:
        mounts.check_mounted(directory)
    except OSError as error:
        print_error(f"warning: --backup-to {directory}: {error.strerror}")
        return
    try:
        is_new = _create_for_service(directory)
    except PermissionError:
        raise StartError(
            f"--backup-to {directory}: neither root nor the user {NAME} may create it; create it "
            f"on the file server, and {_access_advice()}"
        ) from None
    if is_new:
        yield f"created {directory}"
    elif not systemd.can_access(directory, os.W_OK):
        print_error(
            f"warning: --backup-to {directory}: the user {NAME} cannot write to it, so backups "
            f"will fail; on the host that stores it, {_access_advice()}"
        )


def _access_advice() -> str:
    return (
        f"give it and its contents to the UID {pwd.getpwnam(NAME).pw_uid}, or if several hosts "
        f"use it, to {shared_directory.GROUP_ADVICE}"
    )


def _create_for_service(directory: Path) -> bool:
    """Create a directory as the service's user, or else as root; return whether it is new."""
    with suppress(PermissionError), systemd.acting_as_service():
        is_new = not exists(directory)
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        return is_new
    directory.mkdir(mode=0o700, parents=True)
    try:
        shutil.chown(directory, NAME, NAME)
    except OSError:
        directory.rmdir()
        raise
    return True


def _chown_to_service(directory: Path) -> bool:
    """Create the data directory and chown it to the service user; return whether that changed."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    if systemd.is_owner(directory):
        return False
    for path in tree_without_links(directory):
        shutil.chown(path, NAME, NAME)
    return True
