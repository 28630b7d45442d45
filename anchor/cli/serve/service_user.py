"""Lets a subcommand that root runs use the installed service's files as the service's user.

Each context manager does nothing for other users, or on a host without the service.
"""

from __future__ import annotations

import os
import pwd
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING

from anchor.cli import deferred_imports
from anchor.cli.options.options import SETTINGS_FILE
from anchor.cli.serve import aws_file, settings_file, systemd
from anchor.cli.serve.systemd import AWS_FILE, DATA_DIRECTORY, NAME, STATE, UNIT
from anchor.cli.terminal.errors import StartError, describe_file_error, print_error, print_note
from anchor.settings import LOCK_FILE
from anchor.system import accounts
from anchor.system.file_status import exists, is_dir
from anchor.system.mounts import check_mounted

if TYPE_CHECKING:
    from collections.abc import Iterator

START_HINT = f"To start the service, run: systemctl start {NAME}"


@dataclass(frozen=True, slots=True)
class _Service:
    user: pwd.struct_passwd
    groups: list[str]  # those that the unit adds
    is_started: bool

    @property
    def directory(self) -> Path:
        """Its data directory. Raises StartError if the settings are unreadable."""
        return Path(str(settings_file.read(SETTINGS_FILE).get("dir", DATA_DIRECTORY)))


@contextmanager
def for_backups(
    location: Path | str, mode: int = os.R_OK, *, restores_to: Path | None = None
) -> Iterator[None]:
    """Get the service's access to a file, a directory or S3, if root has none of its own."""
    if isinstance(location, str):
        if _installed():
            _load_aws_variables()
        yield
        return
    service = _installed() if _is_denied(location, mode) else None
    with _acting_as(service) if service else nullcontext():
        if service and restores_to:
            _check_target(service, restores_to, location)
        yield


@contextmanager
def for_data(directory: Path, *, creates: bool = False) -> Iterator[bool]:
    """Act as the service's user if the data directory is that user's. Raises StartError.

    Yields whether it is the directory that the service starts with, rather than a copy or another.
    """
    if (service := _installed()) is None:
        yield False
        return
    resolved = Path(os.path.realpath(directory))
    is_configured = str(resolved) == os.path.realpath(service.directory)
    if not (is_configured or resolved.is_relative_to(STATE) or _is_owner(service, directory)):
        yield False
        return
    if is_configured and service.is_started:
        raise StartError(f"{directory}: is in use by the service; run systemctl stop {NAME} first")
    if is_configured and creates:
        _prepare_directory(service)
    _load_aws_variables()
    with _acting_as(service):
        _check_writable(service, directory)
        yield is_configured


def _installed() -> _Service | None:
    """Return the service, with the changes of ``systemctl edit``, if root can act as its user."""
    if os.geteuid() != 0 or not exists(UNIT):
        return None
    properties = "--property=User,Group,SupplementaryGroups,SubState"
    try:
        unit = aws_file.variables_in(systemd.run("systemctl", "show", properties, NAME))
        user = pwd.getpwnam(unit["User"])
    except StartError, KeyError:  # systemd is not running, or the unit has no permanent user
        return None
    groups = f"{unit['Group']} {unit['SupplementaryGroups']}".split()
    is_started = unit["SubState"] in {"start", "running", "auto-restart"}
    return _Service(user, groups, is_started)


@contextmanager
def _acting_as(service: _Service) -> Iterator[None]:
    deferred_imports.finish()  # That user may be unable to read our files.
    name = service.user.pw_name
    print_note(f"acting as the service's user, {name}")
    with accounts.acting_as(name, service.groups):
        if (temporary := os.environ.get("TMPDIR")) and not os.access(temporary, os.W_OK):
            print_error(f"warning: TMPDIR is ignored, because {name} cannot write to {temporary}")
        yield


def _load_aws_variables() -> None:
    """Take all of the service's variables or none, so that its keys go only to its own server."""
    if not any(name.startswith("AWS_") for name in os.environ):
        aws_file.warn_of_ignored_line(AWS_FILE)
        os.environ.update(aws_file.variables_in(systemd.read_optional(AWS_FILE)))


def _is_denied(path: Path, mode: int) -> bool:
    """Return whether this process may not use a path, or may not read a directory's entries."""
    try:
        path.stat()
        entries = list(path.iterdir()) if mode == os.R_OK and is_dir(path) else []
    except OSError as error:
        return isinstance(error, PermissionError)
    return not all(os.access(each, mode) for each in (path, *entries))


def _is_owner(service: _Service, directory: Path) -> bool:
    try:
        return directory.stat().st_uid == service.user.pw_uid
    except OSError:
        return False


def _prepare_directory(service: _Service) -> None:
    """Give the service a data directory that is missing or empty, as on a new disk."""
    directory, user = service.directory, service.user
    try:
        check_mounted(directory)
        with accounts.acting_as(user.pw_name, service.groups), suppress(PermissionError):
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            if os.access(directory, os.W_OK):
                return
        missing = [parent for parent in reversed(directory.parents) if not exists(parent)]
        for path in (*missing, directory):
            path.mkdir(mode=0o700, exist_ok=True)
            if all(entry.name == "lost+found" for entry in path.iterdir()):
                os.lchown(path, user.pw_uid, user.pw_gid)  # a link could lead anywhere
    except PermissionError as error:
        raise StartError(
            f"{describe_file_error(error)}; {directory} must be a directory that the user "
            f"{user.pw_name} (ID {user.pw_uid}) can write to"
        ) from None
    except OSError as error:
        raise StartError(describe_file_error(error)) from None


def _check_target(service: _Service, directory: Path, location: Path) -> None:
    existing = next(filter(os.path.exists, (directory, *directory.absolute().parents)))
    if not os.access(existing, os.W_OK):
        raise StartError(
            f"root cannot read {location}, and {service.user.pw_name} cannot write to {existing}; "
            f"pass --config {SETTINGS_FILE} to restore the service, or else another --dir"
        )


def _check_writable(service: _Service, directory: Path) -> None:
    name = service.user.pw_name
    for path in (directory, directory / LOCK_FILE):
        if os.access(path, os.F_OK) and not os.access(path, os.W_OK):
            raise StartError(
                f"{path}: the user {name} cannot write to it; unless the disk is read-only, run "
                f"chown -R {name}: {quote(f'{directory}/')}"
            )
