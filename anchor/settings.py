"""Everything a node can be told, in one frozen value.

Where values come from, later ones winning: the defaults here, the file given by ``--config``
(TOML), the environment (``ANCHOR_*``), the flags. :mod:`anchor.cli.parse` gathers them.
"""

from __future__ import annotations

import errno
import ipaddress
import re
from typing import TYPE_CHECKING

from anchor.frozen import frozen

if TYPE_CHECKING:
    from pathlib import Path

VERSION = "0.1.0"

# What members say to each other: this version reads and writes all of these protocols, and a
# cluster uses the newest that all its members speak (anchor.node.membership.protocol_version).
# 1: the first. 2: a member says when its disk has no room. 3: sessions, and what goes with them.
# 4: revisions, transactions, and a past.
# 5: the data directory has format 2, which older versions refuse (anchor.storage.formats).
#    An election gives leases a limited grace period (anchor.fsm.apply.lease_grace), and the leader reports
#    the result of renewals (anchor.node.requests.renewals).
OLDEST_PROTOCOL = 1
HISTORY_PROTOCOL = 4
NEWEST_PROTOCOL = 5

OUT_OF_ROOM = 75
"""How a node's process exits that met a full disk unprepared: it can start over once there is room.

The number is that of EX_TEMPFAIL in sysexits.h.
"""

DISK_FULL_ERRORS = (errno.ENOSPC, errno.EDQUOT)
"""What the system says where there is no room: on the disk, or for this user."""

MAX_KEY_BYTES = 4096
MAX_VALUE_BYTES = 3 << 19
"""1.5 MiB, unless said otherwise: as much as etcd's clients can write, so all doors take it."""

MAX_VALUE_BYTES_LIMIT = 3 << 20
"""A value travels in one gRPC message of at most 4 MiB, with its key and what goes around it."""

LOCK_FILE = "lock"
"""The file in a data directory that its process has locked (flock)."""

HTTP_PORT_OFFSET = 1000
"""A node's HTTP port is its Raft port plus this, unless said otherwise."""

_HOST_NAME = re.compile(  # labels of at most 63 characters: no other can be looked up
    r"(?=.{1,253}$)([A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?(\.|$))+"
)


@frozen
class CredentialFiles:
    """Where a node's certificate lies, its key, and the authority that it trusts, all in PEM.

    ``admin_hash`` is that of the administrator's token, for a cluster that has none yet.
    """

    certificate: Path
    key: Path
    authority: Path
    admin_hash: Path | None = None


@frozen
class Settings:
    """A node's settings. Units are in the names; addresses are ``host:port``.

    ``host`` is where to listen. ``advertise`` and ``http_advertise`` are what others dial; read
    them as :attr:`address` and :attr:`http_address`, which fall back to where the node listens.
    """

    node_id: str
    port: int
    directory: Path
    peers: tuple[str, ...] = ()
    http_port: int = 0
    host: str = "127.0.0.1"
    advertise: str = ""
    http_advertise: str = ""
    election_timeout_ms: int = 1000
    heartbeat_ms: int = 200
    request_timeout_ms: int = 5000
    max_value_bytes: int = MAX_VALUE_BYTES
    max_key_bytes: int = MAX_KEY_BYTES
    max_sessions: int = 10_000
    workers: int | None = None
    """Processes that take in clients' requests, besides the node's own; None: as many as make
    sense where it runs."""
    snapshot_entries: int = 10_000
    snapshot_bytes: int = 64 << 20
    snapshot_rate: int = 0  # bytes a second; 0: as fast as it goes
    quota_bytes: int = 0
    history_ms: int = 600_000
    history_bytes: int = 1 << 30
    remove_dead_after_ms: int = 0  # 0: never
    stay_at_protocol: int = NEWEST_PROTOCOL
    backup_to: Path | None = None
    backup_every_ms: int = 21_600_000
    backup_keep: int = 28
    backup_then: tuple[str, ...] = ()
    log_level: str = "info"
    log_format: str = "auto"
    learner: bool = False
    replace: bool = False
    replace_lost: bool = False
    bootstrap_expect: int = 0
    credentials: CredentialFiles | None = None
    is_permissive: bool = False
    """Whether its ports take connections that are not encrypted too."""
    allow_origins: tuple[str, ...] = ()
    """Web pages that may ask, like ``https://a.example``."""

    @property
    def bind_address(self) -> str:
        """Where this node listens for other nodes."""
        return join_address(self.host, self.port)

    @property
    def address(self) -> str:
        """Where other nodes reach this one."""
        return self.advertise or join_address(self.host, self.port)

    @property
    def http_address(self) -> str:
        """Where clients reach this node."""
        return self.http_advertise or join_address(self.host, self.http_port)


def join_address(host: str, port: int) -> str:
    """``host:port``, an IPv6 address in brackets (RFC 3986 §3.2.2)."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split_address(address: str) -> tuple[str, int]:
    """Take ``host:port`` or ``[IPv6]:port`` apart.

    Raises:
        ValueError: what is wrong with it, in words for the person who wrote it.

    """
    _refuse_url(address)
    if re.search(r":[0-9]+[ \t]+\S", address):
        raise ValueError("holds a blank; put commas between addresses")
    host, separator, port = address.rpartition(":")
    if not separator or host.count("[") != host.count("]"):
        raise ValueError("has no port; an address is HOST:PORT, like localhost:9001")
    if ":" in host and not host.startswith("["):
        raise ValueError("an IPv6 address is written in brackets, like [::1]:9001")
    return parse_host(host), parse_port(port)


def parse_host(text: str) -> str:
    """Check a host name or address; brackets around an IPv6 address are taken off.

    Raises:
        ValueError: why nothing can be reached there.

    """
    _refuse_url(text)
    if text.startswith("[") and text.endswith("]"):
        text = text[1:-1]
        if ":" not in text:
            raise ValueError("only an IPv6 address goes in brackets, like [::1]")
    if not text:
        raise ValueError("the host is missing")
    if ":" in text or re.fullmatch(r"[0-9.]+", text):
        try:
            ipaddress.ip_address(text)
        except ValueError:
            raise ValueError(f"{text} is not an IP address") from None
    elif not _HOST_NAME.fullmatch(text):
        raise ValueError("is not a host name; letters, digits, '-' and '.' make one")
    return text


def _refuse_url(text: str) -> None:
    """Name this common mistake, before the colon in it is taken for one of IPv6."""
    if match := re.match(r"[A-Za-z]{1,10}://", text):
        raise ValueError(f"leave out {match[0]}; an address is HOST:PORT, like localhost:9001")


def parse_port(text: str) -> int:
    """Check a TCP port.

    Raises:
        ValueError: it is not one.

    """
    if re.fullmatch(r"[0-9]{1,5}", text) and 1 <= int(text) <= 65535:
        return int(text)
    raise ValueError("a port is a number from 1 to 65535")


def is_wildcard(host: str) -> bool:
    """Whether ``host`` means "every interface": fine to listen on, impossible to dial."""
    try:
        return ipaddress.ip_address(host).is_unspecified
    except ValueError:
        return False
