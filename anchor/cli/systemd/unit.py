"""The unit: how systemd runs a node, and what it lets it do.

What is forbidden is what no node needs. ``systemd-analyze security anchor`` shows what is left.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

_UNIT = """\
[Unit]
Description=anchor, a key-value store on Raft
Wants=network-online.target
After=network-online.target
# Try on for ever: what keeps it from starting (a disk, an address, a name) may come any time.
StartLimitIntervalSec=0

[Service]
ExecStart={command}
# The node, a child of the main process, says when it is up, and that it lives. If it does not for
# so long, it hangs, and is started anew. To open much data takes as long as it takes.
Type=notify
NotifyAccess=all
WatchdogSec=60
TimeoutStartSec=infinity
# SIGTERM goes to the main process alone, so that a leader can hand over in peace.
KillMode=mixed
TimeoutStopSec=15
Restart=on-failure
RestartSec=3
LimitNOFILE=65536
SyslogIdentifier=anchor

# The data is in /var/lib/anchor; anchor.pyz unpacks to /var/cache/anchor.
User=anchor
StateDirectory=anchor
StateDirectoryMode=0700
CacheDirectory=anchor
CacheDirectoryMode=0700
UMask=0077
{more}
# All else on this machine it can read at most, and much of it not even that.
ProtectSystem=strict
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

_LOW_PORTS = "CAP_NET_BIND_SERVICE"
FIRST_FREE_PORT = 1024
"""Those below it are for root, and for who has that capability."""


def unit(command: str, writes_to: Sequence[Path] = (), ports: Sequence[int] = ()) -> str:
    """Write it for this command, which also writes to these directories, and has these ports."""
    capabilities = _LOW_PORTS if any(port < FIRST_FREE_PORT for port in ports) else ""
    more = [f"ReadWritePaths=-{quoted(str(path))}\n" for path in writes_to]
    if capabilities:
        more.append(f"AmbientCapabilities={capabilities}\n")
    return _UNIT.format(command=command, more="".join(more), capabilities=capabilities)


def quoted(word: str) -> str:
    """Write a word so that systemd takes it as it is: '%' begins a specifier there, '$' a name."""
    escaped = word.replace("\\", r"\\").replace('"', r"\"").replace("%", "%%").replace("$", "$$")
    return f'"{escaped}"' if escaped != word or " " in word else word
