"""Access to this machine: the root check, ``systemctl`` and the service's user account."""

from __future__ import annotations

import os
import pwd
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from anchor.cli.preflight import StartError

_BOOTED = Path("/run/systemd/system")  # sd_booted(3)
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_USER_COMMENT = "anchor, a key-value store"  # marks the account as created by ``install``


def check(subcommand: str) -> None:
    """Raise StartError unless this process is root on a machine booted with systemd."""
    if not _BOOTED.is_dir():
        raise StartError(
            f"{subcommand}: requires systemd, which is not running here; use another process "
            "manager to start the node with the same flags (see: anchor.pyz help containers)"
        )
    if os.geteuid() != 0:
        raise StartError(f"{subcommand}: requires root: sudo {shlex.join(sys.argv)}")


def interpreter() -> str:
    """Return a Python that the service can access: this one, or a system one of that version."""
    version = f"python{sys.version_info.major}.{sys.version_info.minor}"
    current = Path(sys.executable).resolve()
    for candidate in (current, shutil.which(version, path=_PATH)):
        if candidate is not None and not is_hidden(Path(candidate)):
            return str(candidate)
    raise StartError(
        f"install: {current}: the service cannot access this Python; install {version} system-wide "
        f"(Debian: apt install {version})"
    )


def systemctl(*arguments: str) -> None:
    """Run ``systemctl``. Raises StartError with its error message if it fails."""
    run("systemctl", *arguments)


def state() -> str:
    """Return the service's ActiveState, such as ``active``, ``activating`` or ``inactive``."""
    return run("systemctl", "show", "--value", "--property=ActiveState", NAME).strip()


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


def can_read(path: Path) -> bool:
    """Return whether the service user can read a file."""
    return _passes_test("-r", path)


def can_write(path: Path) -> bool:
    """Return whether the service user can write to a directory."""
    return _passes_test("-w", path)


def _passes_test(option: str, path: Path) -> bool:
    group = pwd.getpwnam(NAME).pw_gid
    groups = os.getgrouplist(NAME, group)
    command = ("test", option, str(path))
    result = subprocess.run(  # noqa: S603 - a system program
        command, user=NAME, group=group, extra_groups=groups, check=False, env=_environment()
    )
    return result.returncode == 0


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


# --------------------------------------------------------------------- paths
# The service's installation paths. ``SETTINGS_FILE`` is in :mod:`anchor.cli.options.options`.

NAME = "anchor"
"""The name of the service and of its user."""

PROGRAM = Path("/usr/local/bin/anchor.pyz")
UNIT = Path("/etc/systemd/system/anchor.service")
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


def is_system_path(path: Path) -> bool:
    """Return whether the service can write to the path only if the unit names it."""
    return any(map(path.resolve().is_relative_to, SYSTEM))


def is_hidden(path: Path) -> bool:
    """Return whether the path is inaccessible to the service."""
    return any(path.is_relative_to(directory) for directory in HIDDEN)


def tree_without_links(directory: Path) -> list[Path]:
    """Return a directory and its contents. Links are omitted, because they could lead anywhere."""
    return [directory, *(path for path in directory.rglob("*") if not path.is_symlink())]
