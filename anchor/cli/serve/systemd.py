"""The parts of the systemd service that ``anchor.pyz install`` and ``uninstall`` manage.

Errors that can be detected in advance raise :class:`anchor.cli.serve.preflight.StartError` before
anything is changed.
"""

from __future__ import annotations

import json
import os
import pwd
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias

from anchor.cli.serve.preflight import StartError
from anchor.system import accounts
from anchor.system.interpreter import is_standalone

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from contextlib import AbstractContextManager


# --------------------------------------------------------------------- host
# Access to this machine: the root check, ``systemctl`` and the service's user account.

STOPPED = frozenset(("inactive", "failed"))  # values of ``state``

_BOOTED = Path("/run/systemd/system")  # sd_booted(3)
_PYTHON_MINORS = (14, 13, 12, 11)  # as in build_zipapp.py
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_USER_COMMENT = "anchor, a key-value store"  # marks the account as created by ``install``


def check(subcommand: str) -> None:
    """Raise StartError unless this process is root on a machine booted with systemd."""
    if not _BOOTED.is_dir():
        raise StartError(
            f"{subcommand}: requires systemd, which is not running here; use another process "
            "manager to start the node with the same flags (see: anchor.pyz help deploy)"
        )
    if os.geteuid() != 0:
        raise StartError(f"{subcommand}: requires root: sudo {shlex.join(sys.argv)}")


def interpreter() -> list[str]:
    """Return the Python that the unit must name before the program, if there is such a need.

    Without one, the unit survives upgrades of Python, and suits both kinds of file. A plain file
    starts with the system's ``python3``, and searches the PATH for a supported version.
    """
    if is_standalone():
        return []
    current = Path(sys.executable).resolve()
    names = (f"python3.{minor}" for minor in _PYTHON_MINORS)
    installed = [path for name in names if (path := _system_program(name))]
    if installed and _system_program("python3"):
        return []
    if is_hidden(current):
        if installed:
            return installed[:1]
        raise StartError(
            f"install: {current}: the service cannot access this Python; install one from 3.11 to "
            "3.14 system-wide, or build the file with --standalone"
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
    return any(re.search(listener, table.read_text()) for table in Path("/proc/net").glob("tcp*"))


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


# --------------------------------------------------------------------- paths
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


def is_system_path(path: Path) -> bool:
    """Return whether the service can write to the path only if the unit names it."""
    return any(map(path.resolve().is_relative_to, SYSTEM))


def is_hidden(path: Path) -> bool:
    """Return whether the path is inaccessible to the service."""
    return any(path.is_relative_to(directory) for directory in HIDDEN)


def tree_without_links(directory: Path) -> list[Path]:
    """Return a directory and its contents. Links are omitted, because they could lead anywhere."""
    return [directory, *(path for path in directory.rglob("*") if not path.is_symlink())]


# --------------------------------------------------------------------- unit
# The systemd unit file, with a sandbox that forbids whatever a node does not need.
#
# ``systemd-analyze security anchor`` shows the remaining exposure.

_UNIT = """\
[Unit]
Description=anchor, a key-value store on Raft
Wants=network-online.target
After=network-online.target
{mounts}\
# Retry forever: a missing disk, address or DNS name may become available at any time.
StartLimitIntervalSec=0

[Service]
ExecStart={command}
# The node, a child of the main process, reports readiness and pings the watchdog. If the pings
# stop, systemd restarts it. Opening a large database can take arbitrarily long.
Type=notify
NotifyAccess=all
WatchdogSec=60
TimeoutStartSec=infinity
# Send SIGTERM only to the main process, so that a leader can transfer leadership first.
KillMode=mixed
TimeoutStopSec=15
Restart=on-failure
RestartSec=3
# The backup processes volunteer for the OOM killer, so that the node survives.
OOMPolicy=continue
LimitNOFILE=65536
SyslogIdentifier=anchor
# The AWS_* variables for backups or a witness in S3. Only root should be able to read the file.
EnvironmentFile=-/etc/anchor/aws.env
# `install --replace` writes this file, which applies to one start.
EnvironmentFile=-{replace_file}
ExecStopPost=-+/bin/rm -f {replace_file}

# The data is in /var/lib/anchor; anchor.pyz unpacks to /var/cache/anchor.
User=anchor
StateDirectory=anchor
StateDirectoryMode=0700
CacheDirectory=anchor
CacheDirectoryMode=0700
UMask=0077
{more}
# The rest of the system is read-only or inaccessible.
ProtectSystem={protection}
ProtectHome=yes
PrivateTmp=yes
PrivateDevices=yes
ProtectProc=invisible
ProtectClock=yes
ProtectHostname=yes
ProtectControlGroups=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
RemoveIPC=yes
CapabilityBoundingSet={capabilities}
NoNewPrivileges=yes
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
LockPersonality=yes
MemoryDenyWriteExecute=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallErrorNumber=EPERM

[Install]
WantedBy=multi-user.target
"""

_MOUNTS_TARGET = """\
# At shutdown, these stay mounted until the node has archived its last write. With After= in its own
# unit, the node would also wait for them at boot, and forever with the NFS option bg. It therefore
# starts this target in a way that ignores the order.
[Unit]
Description=Shared storage of anchor
Before=anchor.service
After=remote-fs.target autofs.service {mounts}
IgnoreOnIsolate=yes
"""
_START_MOUNTS_TARGET = (
    f"ExecStartPre=-+/bin/systemctl start --job-mode=ignore-dependencies {MOUNTS_TARGET.name}\n"
)

_BIND_CAPABILITY = "CAP_NET_BIND_SERVICE"
FIRST_UNPRIVILEGED_PORT = 1024
"""Lower ports require root or CAP_NET_BIND_SERVICE."""


def unit(
    command: str,
    writes_to: Sequence[Path] = (),
    ports: Sequence[int] = (),
    *,
    shared: Sequence[Path] = (),
    has_witness: bool = False,
) -> str:
    """Return the unit file for a command that writes to ``writes_to`` and listens on ``ports``.

    It also writes to the ``shared`` directories, which may be on network storage. The unit must not
    name those: systemd would bind-mount them at each start, so the service could not start while
    the storage is down, and would keep using the old storage after a remount. Only the system's
    own directories are then read-only, and file permissions protect the rest. The same applies with
    any witness, so that the service keeps its access while the witness moves.
    """
    capabilities = _BIND_CAPABILITY if any(port < FIRST_UNPRIVILEGED_PORT for port in ports) else ""
    in_system = [path for path in shared if is_system_path(path)]
    protection = "full" if has_witness or len(in_system) < len(shared) else "strict"
    more = [f"ReadWritePaths=-{quoted(str(path))}\n" for path in (*writes_to, *in_system)]
    if shared:
        more.append(_START_MOUNTS_TARGET)
    if capabilities:
        more.append(f"AmbientCapabilities={capabilities}\n")
    return _UNIT.format(
        command=command,
        mounts="".join(f"RequiresMountsFor={quoted(str(path))}\n" for path in writes_to),
        replace_file=REPLACE_FILE,
        more="".join(more),
        protection=protection,
        capabilities=capabilities,
    )


def mounts_target(shared: Sequence[Path]) -> str:
    """Return the unit that stops the service before the ``shared`` directories are unmounted.

    It names every possible mount point, because systemd ignores an order with a missing unit.
    """
    paths = [path.resolve() for path in shared]
    names = {_mount_unit(each) for path in paths for each in (path, *path.parents) if each.name}
    return _MOUNTS_TARGET.format(mounts=" ".join(sorted(names)))


def _mount_unit(path: Path) -> str:
    """Escape an absolute path as ``systemd-escape --path --suffix=mount`` does."""
    relative = os.fsencode(path)[1:]
    escaped = re.sub(rb"^\.|[^\w:./]", lambda match: rb"\x%02x" % ord(match[0]), relative)
    return f"{escaped.decode().replace('/', '-')}.mount"


def quoted(word: str) -> str:
    """Quote a path for a setting of systemd, which expands '%' specifiers."""
    escaped = word.replace("\\", r"\\").replace('"', r"\"").replace("%", "%%")
    return word if re.fullmatch(r"[\w/.+-]+", word) else f'"{escaped}"'


def quoted_program(path: str) -> str:
    """Quote the program of a command, in which systemd also expands '$' variables.

    systemd rejects a program with a quote in its path, but not such an argument.
    """
    word = quoted(path).replace("$", "$$")
    return path if word == path else f"/usr/bin/env {word}"


# --------------------------------------------------------------------- settings file
# Edits settings in a TOML file while preserving comments and other content.

Setting: TypeAlias = str | int | bool | list[str]
"""A value in the TOML configuration file."""

HEADER = """\
# This node's settings; `anchor.pyz help flags` lists them all. After a change, run:
# systemctl restart anchor
"""


def apply_changes(text: str, changes: Mapping[str, Setting]) -> str:
    """Return the TOML text with the changes applied."""
    expected = {**parse_settings(text), **changes}
    for name, value in changes.items():
        statement = re.compile(rf"^{name}[ \t]*=[ \t]*(\[[^\]]*\]|[^\n#]*[^\n# ])", re.MULTILINE)
        line = f"{name} = {_format_value(value)}"
        text, count = statement.subn(line.replace("\\", r"\\"), text, count=1)
        if not count:
            text = f"{text.rstrip()}\n{line}\n"
    try:
        is_correct = parse_settings(text) == expected
    except ValueError:
        is_correct = False
    if is_correct:
        return text
    # The edit failed on unusual syntax, such as a triple-quoted string, so rewrite the file.
    return HEADER + "".join(f"{k} = {_format_value(v)}\n" for k, v in expected.items())


def parse_settings(text: str) -> dict[str, Setting]:
    """Return the settings by flag name. Raises ValueError for invalid TOML.

    A setting that appears twice with different spellings is omitted, because it is ambiguous.
    """
    table = tomllib.loads(text.removeprefix("\ufeff"))
    names = [key.lower().replace("_", "-").removeprefix("anchor-") for key in table]
    return {
        name: value
        for name, value in zip(names, table.values(), strict=True)
        if names.count(name) == 1
    }


def differences(before: str, after: str) -> list[str]:
    """Return one line for each setting that is new or different in ``after``."""
    old, new = parse_settings(before), parse_settings(after)
    return [
        f"{name} = {_format_value(value)}"
        + (f", was {_format_value(old[name])}" if name in old else "")
        for name, value in new.items()
        if old.get(name) != value
    ]


def _format_value(value: Setting) -> str:
    """Format a TOML value. JSON syntax is the same, except that TOML requires DEL to be escaped."""
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")


# --------------------------------------------------------------------- aws file
# The service's ``AWS_*`` variables, in a file that only root can read.
#
# systemd reads the file and passes the variables on, so the keys appear neither in the settings nor
# in the unit, which all users can read.

CA_VARIABLE = "AWS_CA_BUNDLE"

_HEADER = "# Credentials and settings for S3. After a change, run: systemctl restart anchor\n"
_ASSIGNMENT = re.compile(r"\s*(\w+)\s*=\s*(.*?)\s*")
_SPECIAL = r'(["\\`$])'  # within double quotes (systemd.exec(5))


def variables_in(text: str) -> dict[str, str]:
    """Return the variables that the file assigns."""
    matches = filter(None, map(_ASSIGNMENT.fullmatch, text.splitlines()))
    return {match[1]: _unquoted(match[2]) for match in matches}


def updated(text: str, environ: Mapping[str, str]) -> str:
    """Return the file with the ``AWS_*`` variables of ``environ``. An empty one is removed."""
    changes = {name: value.strip() for name, value in environ.items() if name.startswith("AWS_")}
    if "AWS_ACCESS_KEY_ID" in changes:  # a token belongs to one key
        changes.setdefault("AWS_SESSION_TOKEN", "")
    if changes.get(CA_VARIABLE):
        changes[CA_VARIABLE] = str(Path(changes[CA_VARIABLE]).absolute())
    current = variables_in(text)
    changes = {name: value for name, value in changes.items() if value != current.get(name, "")}
    if not changes:
        return text
    lines = (text or _HEADER).splitlines()
    lines = [line for line in lines if changes.keys().isdisjoint(variables_in(line))]
    lines += [f"{name}={_quoted(value)}" for name, value in sorted(changes.items()) if value]
    return "".join(f"{line}\n" for line in lines)


def _quoted(value: str) -> str:
    return '"' + re.sub(_SPECIAL, r"\\\1", value) + '"'


def _unquoted(text: str) -> str:
    if len(text) < 2 or text[0] != text[-1] or text[0] not in "\"'":
        return text
    return re.sub(rf"\\{_SPECIAL}", r"\1", text[1:-1]) if text[0] == '"' else text[1:-1]
