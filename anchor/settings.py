"""A node's settings as one immutable value, and shared constants.

:mod:`anchor.cli.parse` builds the settings. In increasing precedence the values come from the
defaults here, the ``--config`` file (TOML), the environment (``ANCHOR_*``) and the flags.
"""

from __future__ import annotations

import errno
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.conventions.addresses import (
    HTTP_PORT_OFFSET,
    is_wildcard,
    join_address,
    parse_host,
    parse_port,
    split_address,
)
from anchor.conventions.defaults import MAX_KEY_BYTES, MAX_VALUE_BYTES_LIMIT, S3_SCHEME
from anchor.conventions.messages import (
    MAX_MESSAGE_BYTES,
    RUN_ID_DIGITS,
    check_message,
    decode_message,
    split_run,
    with_run,
)
from anchor.conventions.protocols import (
    NEWEST_PROTOCOL,
)

if TYPE_CHECKING:
    from pathlib import Path

# Clients import these from their own modules, because the classes below are slow to create.
__all__ = [
    "HTTP_PORT_OFFSET",
    "MAX_KEY_BYTES",
    "MAX_MESSAGE_BYTES",
    "MAX_VALUE_BYTES_LIMIT",
    "RUN_ID_DIGITS",
    "S3_SCHEME",
    "check_message",
    "decode_message",
    "is_wildcard",
    "join_address",
    "parse_host",
    "parse_port",
    "split_address",
    "split_run",
    "with_run",
]

VERSION = "0.13.0"


WATCH_PROGRESS_MS = 300_000
"""The default interval of progress notifications for idle etcd watches.

etcd uses twice this. anchor compacts history automatically, and a client must be able to resume
from the last revision that it received.
"""

SLOW_THRESHOLD_MS = 300

RESTART_EXIT_CODE = 79
"""The exit code with which a node's main process makes its supervisor start the node again."""

DISK_FULL_EXIT_CODE = 75
"""The exit code after an unexpected disk-full error: EX_TEMPFAIL in sysexits.h.

The node can be restarted once there is free space.
"""

DISK_FULL_ERRORS = (errno.ENOSPC, errno.EDQUOT)
"""The errno values for a full disk and for an exceeded user quota."""

MAX_VALUE_BYTES = 3 << 19
"""The default of 1.5 MiB equals etcd's request limit, so a value fits through every API."""

LOCK_FILE = "lock"
"""The file in a data directory on which the node holds an flock."""


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """Paths of a certificate, its private key and the trusted CA certificates, all in PEM."""

    certificate: Path
    key: Path
    ca: Path


@dataclass(frozen=True, slots=True)
class IdentityRules:
    """Which certificates without anchor's URIs identify a node or a user. By default, none does."""

    peer_common_names: tuple[str, ...] = ()
    peer_hosts: tuple[str, ...] = ()  # lowercase DNS names, and IP addresses in their short form
    has_peer_ca: bool = False  # the operator has named a CA for peers
    users_by_common_name: bool = False


@dataclass(frozen=True, slots=True)
class CredentialFiles(TlsFiles):
    """A node's files for the peer port. The client port shares them unless it has its own.

    ``admin_hash`` holds the hash of the initial administrator token, for a cluster that has none
    yet.
    """

    admin_hash: Path | None = None
    client_port: TlsFiles | None = None
    rules: IdentityRules = IdentityRules()

    @property
    def paths(self) -> tuple[Path, ...]:
        """The certificates, keys and CA files of both ports, each once."""
        ports = (self, self.client_port or self)
        paths = (path for port in ports for path in (port.certificate, port.key, port.ca))
        return tuple(dict.fromkeys(paths))


@dataclass(frozen=True, slots=True)
class Settings:
    """A node's settings. Units are in the names; addresses are ``host:port``.

    ``host`` is the listen address. Read ``advertise`` and ``http_advertise`` through
    :attr:`address` and :attr:`http_address`, which default to the listen address.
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
    """The value of ``--workers``, if given. It has no effect other than a warning."""
    snapshot_entries: int = 10_000
    snapshot_bytes: int = 64 << 20
    snapshot_rate: int = 0  # bytes per second; 0: no limit
    quota_bytes: int = 0
    history_ms: int = 90 * 86_400_000
    history_bytes: int = 1 << 30
    watch_progress_ms: int = WATCH_PROGRESS_MS
    slow_threshold_ms: int = SLOW_THRESHOLD_MS  # 0: off
    remove_dead_after_ms: int = 0  # 0: never
    stay_at_protocol: int = NEWEST_PROTOCOL
    backup_to: Path | str | None = None  # a string starts with ``S3_SCHEME``
    backup_continuous: bool = False
    backup_recipients: tuple[str, ...] = ()
    backup_every_ms: int = 21_600_000
    backup_keep: int = 28
    backup_verify_every_ms: int = 86_400_000  # 0: never
    backup_then: tuple[str, ...] = ()
    witness: str = ""  # the location that a cluster gets if it never had a witness
    witness_ca: Path | None = None
    witness_cert: Path | None = None
    witness_key: Path | None = None
    witness_token_file: Path | None = None
    witness_hosts: tuple[str, ...] = ()
    log_level: str = "info"
    log_format: str = "auto"
    learner: bool = False
    replace: bool = False
    replace_lost: bool = False
    rejoin: bool = False
    bootstrap_expect: int = 0
    is_alone: bool = False
    """Whether the operator has stated that no cluster exists that this node could belong to."""
    credentials: CredentialFiles | None = None
    is_permissive: bool = False
    """Whether the node also accepts plaintext connections."""
    is_insecure: bool = False
    """Whether the node may run without TLS beyond loopback, or on data that required TLS."""
    allow_origins: tuple[str, ...] = ()
    """Origins that may send browser requests, such as ``https://a.example``."""
    audit_reads: tuple[str, ...] = ()
    """The key prefixes whose reads are recorded in the audit log. ``*`` stands for all keys."""
    no_ui: bool = False
    """Whether the web console is turned off."""

    @property
    def bind_address(self) -> str:
        """The address on which this node listens for peers."""
        return join_address(self.host, self.port)

    @property
    def address(self) -> str:
        """The address advertised to peers."""
        return self.advertise or join_address(self.host, self.port)

    @property
    def http_address(self) -> str:
        """The address advertised to clients."""
        return self.http_advertise or join_address(self.host, self.http_port)
