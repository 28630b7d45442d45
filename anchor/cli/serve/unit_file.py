"""The systemd unit file, with a sandbox that forbids whatever a node does not need.

``systemd-analyze security anchor`` shows the remaining exposure.
"""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING

from anchor.cli.options.options import INSECURE_VARIABLE
from anchor.cli.serve.systemd import MOUNTS_TARGET, REPLACE_FILE, is_system_path

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path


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
# A node exits with 0 after SIGHUP, which operators send to make a server reload.
Restart=always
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


def unit(  # noqa: PLR0913 - what differs between units
    command: str,
    writes_to: Sequence[Path] = (),
    ports: Sequence[int] = (),
    *,
    shared: Sequence[Path] = (),
    has_witness: bool = False,
    is_insecure: bool = False,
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
    if is_insecure:
        more.append(f"Environment={INSECURE_VARIABLE}=1\n")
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
    word = quoted(path).replace("$", "$$").replace("\n", r"\n").replace("\r", r"\r")
    return path if word == path else f"/usr/bin/env {word}"
