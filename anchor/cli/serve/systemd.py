"""The systemd service on this machine: its paths, its user account and ``systemctl``.

Errors that can be detected in advance raise :class:`anchor.cli.serve.preflight.StartError` before
anything is changed.
"""

from __future__ import annotations

import os
import pwd
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.terminal.errors import StartError, describe_file_error
from anchor.conventions.files import KEEP_BYTES, read_text
from anchor.system import accounts
from anchor.system.file_status import glob, is_dir, rglob
from anchor.system.interpreter import is_standalone

if TYPE_CHECKING:
    from contextlib import AbstractContextManager


# The service's installation paths. ``SETTINGS_FILE`` is in :mod:`anchor.cli.options.options`.
NAME = "anchor"
"""The name of the service and of its user."""

PROGRAM = Path("/usr/local/bin/anchor.pyz")
UNIT = Path("/etc/systemd/system/anchor.service")
MOUNTS_TARGET = Path("/etc/systemd/system/anchor-mounts.target")
CERTIFICATE_DIRECTORY = Path("/etc/anchor/secure")
DATA_DIRECTORY = Path("/var/lib/anchor/data")
AWS_FILE = Path("/etc/anchor/aws.env")
REPLACE_FILE = Path("/run/anchor-replace.env")
STATE = Path("/var/lib/anchor")
CACHE = Path("/var/cache/anchor")
"""systemd creates STATE and CACHE for the service user."""

HIDDEN = (Path("/home"), Path("/root"), Path("/run/user"), Path("/tmp"), Path("/var/tmp"))  # noqa: S108 - nothing is written there
"""Directories that the unit hides from the service (ProtectHome, PrivateTmp)."""

SYSTEM = (Path("/usr"), Path("/boot"), Path("/efi"), Path("/etc"))
"""Directories that are read-only even with ProtectSystem=full."""

STOPPED = frozenset(("inactive", "failed"))  # values of ``state``

_BOOTED = Path("/run/systemd/system")  # sd_booted(3)
_PYTHON = f"python3.{sys.version_info.minor}"  # the only version on which this file runs
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_USER_COMMENT = "anchor, a key-value store"  # marks the account as created by ``install``
# The launcher advises SHIV_ROOT, which the service does not get. systemd rejects a link here.
_CACHE_ADVICE = (
    "mount the cache from another file system, and install again: sudo sh -c "
    f"'mkdir /opt/anchor-cache && echo /opt/anchor-cache {CACHE} none bind,nofail >>/etc/fstab "
    f"&& mount {CACHE}'"
)


def read_optional(path: Path) -> str:
    """Return a file of the service, or "" only if it does not exist. Raises StartError."""
    try:
        return read_text(path, KEEP_BYTES)
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise StartError(describe_file_error(error)) from None


def check(subcommand: str) -> None:
    """Raise StartError unless this process is root on a machine booted with systemd."""
    if not is_dir(_BOOTED):
        raise StartError(
            f"{subcommand}: requires systemd, which is not running here; use another process "
            "manager to start the node with the same flags (see: anchor.pyz help deploy)"
        )
    if os.geteuid() != 0:
        raise StartError(f"{subcommand}: requires root: sudo {shlex.join(sys.argv)}")


def interpreter() -> list[str]:
    """Return the Python that the unit must name before the program, if there is such a need.

    Without one, the unit survives upgrades of Python, and suits both kinds of file. A plain file
    starts with the system's ``python3``, and searches the PATH for the supported version.
    """
    if is_standalone():
        return []
    current = Path(sys.executable).resolve()
    installed = _system_program(_PYTHON)
    if installed and _system_program("python3"):
        return []
    if is_hidden(current):
        if installed:
            return [installed]
        raise StartError(
            f"install: {current}: the service cannot access this Python; install {_PYTHON} "
            "system-wide, or build the file without --plain"
        )
    alias = current.with_name("python3")
    return [str(alias if alias.resolve() == current else current)]


def _system_program(name: str) -> str | None:
    path = shutil.which(name, path=_PATH)
    return None if path is None or is_hidden(Path(path).resolve()) else path


def systemctl(*arguments: str) -> None:
    """Run ``systemctl``. Raises StartError with its error message if it fails."""
    run("systemctl", *arguments)


def state() -> str:
    """Return the service's ActiveState, such as ``active``, ``activating`` or ``inactive``."""
    return _property("ActiveState")


def variables() -> dict[str, str]:
    """Return the one-word variables that the unit and its drop-ins set with ``Environment=``."""
    pairs = (word.partition("=") for word in _property("Environment").split())
    return {name: value for name, _, value in pairs}


def _property(name: str) -> str:
    return run("systemctl", "show", "--value", f"--property={name}", NAME).strip()


def create_user() -> bool:
    """Create the service user if it does not exist; return whether it was created."""
    try:
        pwd.getpwnam(NAME)
    except KeyError:
        no_login = ("--home-dir", "/nonexistent", "--shell", "/usr/sbin/nologin")
        run("useradd", "--system", "--user-group", *no_login, "--comment", _USER_COMMENT, NAME)
        return True
    return False


def is_owner(path: Path) -> bool:
    """Return whether the service user exists and owns a file. Raises OSError."""
    try:
        return path.stat().st_uid == pwd.getpwnam(NAME).pw_uid
    except KeyError:
        return False


def acting_as_service() -> AbstractContextManager[None]:
    """Act as the service user, with the groups that ``systemctl edit`` has added."""
    groups = f"{_property('Group')} {_property('SupplementaryGroups')}"
    return accounts.acting_as(NAME, groups.split())


def can_access(path: Path, mode: int) -> bool:
    """Return ``os.access`` for the service user."""
    with acting_as_service():
        return os.access(path, mode)


def may_hold_port(port: int) -> bool:
    """Return whether a port that is in use may be the service's own, judging by its user."""
    if (current := state()) != "active":
        return current not in STOPPED
    uid = Path("/proc", _property("MainPID")).stat().st_uid
    listener = rf":{port:04X} \S+ 0A \S+ \S+ \S+ +{uid} "  # proc_net(5); 0A is LISTEN
    return any(re.search(listener, table.read_text()) for table in glob(Path("/proc/net"), "tcp*"))


def unpack(program: Path) -> None:
    """Let a file unpack itself into the service's cache. Raises StartError if it does not run."""
    if CACHE.is_symlink():  # left by DynamicUser; systemd moves the directory at the next start
        return
    CACHE.mkdir(mode=0o700, exist_ok=True)
    group = pwd.getpwnam(NAME).pw_gid  # an existing account may have no group of its own
    shutil.chown(CACHE, NAME, group)
    PROGRAM.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".anchor-", dir=PROGRAM.parent) as directory:
        copy = shutil.copyfile(program, Path(directory, PROGRAM.name))  # the cache goes by name
        for path in (copy, copy.parent):
            path.chmod(0o755)
        result = subprocess.run(  # noqa: S603 - ourselves
            [*interpreter(), str(copy), "--version"],
            user=NAME,
            group=group,
            extra_groups=(),
            cwd="/",
            env=_environment() | {"CACHE_DIRECTORY": str(CACHE)},
            capture_output=True,
            text=True,
            check=False,
        )
    if result.returncode:
        reason = result.stderr.strip().rpartition("\n")[2] or f"exited with {result.returncode}"
        reason = reason.replace("set SHIV_ROOT to one", _CACHE_ADVICE)
        raise StartError(f"install: the user {NAME} cannot run {program}: {reason}")


def remove_user() -> bool:
    """Delete the service user if ``install`` created it; return whether it was deleted."""
    try:
        is_ours = pwd.getpwnam(NAME).pw_gecos == _USER_COMMENT
    except KeyError:
        return False
    if is_ours:
        run("userdel", NAME)
    return is_ours


def run(*command: str) -> str:
    """Run a system program and return its output. Raises StartError if it fails."""
    try:
        result = subprocess.run(  # noqa: S603 - a system program
            command, capture_output=True, text=True, check=False, env=_environment()
        )
    except FileNotFoundError:
        raise StartError(f"{command[0]}: command not found") from None
    if result.returncode:
        error_lines = result.stderr.strip().splitlines() or [f"exited with {result.returncode}"]
        raise StartError(f"{' '.join(command)}: {error_lines[0]}")
    return result.stdout


def _environment() -> dict[str, str]:
    return {"PATH": _PATH, "LC_ALL": "C.UTF-8"}


def is_system_path(path: Path) -> bool:
    """Return whether the service can write to the path only if the unit names it."""
    return any(map(path.resolve().is_relative_to, SYSTEM))


def is_hidden(path: Path) -> bool:
    """Return whether the path is inaccessible to the service."""
    return any(path.is_relative_to(directory) for directory in HIDDEN)


def tree_without_links(directory: Path) -> list[Path]:
    """Return a directory and its contents. Links are omitted, because they could lead anywhere."""
    return [directory, *(path for path in rglob(directory, "*") if not path.is_symlink())]
