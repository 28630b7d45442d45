"""What is asked of this machine: who we are, systemd, and the service's user."""

from __future__ import annotations

import os
import pwd
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from anchor.cli.preflight import StartError
from anchor.cli.systemd.paths import NAME, is_hidden

_BOOTED = Path("/run/systemd/system")  # sd_booted(3)
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_COMMENT = "anchor, a key-value store"  # by which we know the user that we have made


def check(verb: str) -> None:
    """Raise StartError unless this is root, on a machine that systemd runs."""
    if not _BOOTED.is_dir():
        raise StartError(
            f"{verb}: is for systemd, which does not run this machine; what does can start the "
            "node with the same flags (see: anchor.pyz help containers)"
        )
    if os.geteuid() != 0:
        raise StartError(f"{verb}: needs root: sudo {shlex.join(sys.argv)}")


def interpreter() -> str:
    """Find the Python that the service is run by: this one, or one of its version that all see."""
    version = f"python{sys.version_info.major}.{sys.version_info.minor}"
    ours = Path(sys.executable).resolve()
    for found in (ours, shutil.which(version, path=_PATH)):
        if found is not None and not is_hidden(Path(found)):
            return str(found)
    raise StartError(
        f"install: {ours}: no service sees this Python; install {version} for the whole machine "
        f"(Debian: apt install {version})"
    )


def systemctl(*words: str) -> None:
    """Have systemd do something; raises StartError with what it says if it does not."""
    run("systemctl", *words)


def state() -> str:
    """Ask how the service is: ``active``, ``activating``, ``inactive`` and the like."""
    return run("systemctl", "show", "--value", "--property=ActiveState", NAME).strip()


def make_user() -> bool:
    """Make the service's user, unless it is there; whether it was made."""
    try:
        pwd.getpwnam(NAME)
    except KeyError:
        nobody_comes_in = ("--home-dir", "/nonexistent", "--shell", "/usr/sbin/nologin")
        run("useradd", "--system", "--user-group", *nobody_comes_in, "--comment", _COMMENT, NAME)
        return True
    return False


def remove_user() -> bool:
    """Remove it, if we have made it."""
    try:
        is_ours = pwd.getpwnam(NAME).pw_gecos == _COMMENT
    except KeyError:
        return False
    if is_ours:
        run("userdel", NAME)
    return is_ours


def run(*command: str) -> str:
    """Run a program of the system's; raises StartError with what it says if it fails."""
    try:
        done = subprocess.run(  # noqa: S603 - the system's own
            command, capture_output=True, text=True, check=False, env=_environment()
        )
    except FileNotFoundError:
        raise StartError(f"{command[0]}: is not on this machine") from None
    if done.returncode:
        said = done.stderr.strip().splitlines() or [f"exited with {done.returncode}"]
        raise StartError(f"{' '.join(command)}: {said[0]}")
    return done.stdout


def _environment() -> dict[str, str]:
    return {"PATH": _PATH, "LC_ALL": "C.UTF-8"}
