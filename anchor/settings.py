"""A node's settings as one immutable value, shared constants, and address parsing.

:mod:`anchor.cli.parse` builds the settings. In increasing precedence the values come from the
defaults here, the ``--config`` file (TOML), the environment (``ANCHOR_*``) and the flags.
"""

from __future__ import annotations

import errno
import ipaddress
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING
from urllib.parse import unquote_to_bytes

from anchor.conventions.protocols import (
    NEWEST_PROTOCOL,
)

if TYPE_CHECKING:
    from pathlib import Path

VERSION = "0.7.0"


S3_SCHEME = "s3://"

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

MAX_MESSAGE_BYTES = 1024
"""The limit on the message that a write may carry, in UTF-8."""

MAX_KEY_BYTES = 4096
MAX_VALUE_BYTES = 3 << 19
"""The default of 1.5 MiB equals etcd's request limit, so a value fits through every API."""

MAX_VALUE_BYTES_LIMIT = 3 << 20
"""A value, its key and the framing must fit in one 4 MiB gRPC message."""

LOCK_FILE = "lock"
"""The file in a data directory on which the node holds an flock."""

HTTP_PORT_OFFSET = 1000
"""A node's default HTTP port is its peer port plus this."""

_HOST_NAME = re.compile(  # DNS labels have at most 63 characters
    r"(?=.{1,253}$)([A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?(\.|$))+"
)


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
    bootstrap_expect: int = 0
    is_alone: bool = False
    """Whether the operator has stated that no cluster exists that this node could belong to."""
    credentials: CredentialFiles | None = None
    is_permissive: bool = False
    """Whether the node also accepts plaintext connections."""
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


def join_address(host: str, port: int) -> str:
    """Return ``host:port``, with an IPv6 address in brackets (RFC 3986 §3.2.2)."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split_address(address: str) -> tuple[str, int]:
    """Parse ``host:port`` or ``[IPv6]:port``. Raises ValueError with a message for the user."""
    _reject_url(address)
    if re.search(r":[0-9]+[ \t]+\S", address):
        raise ValueError("contains a space; separate addresses with commas")
    host, separator, port = address.rpartition(":")
    if not separator or host.count("[") != host.count("]"):
        raise ValueError("has no port; use HOST:PORT, such as localhost:7001")
    if ":" in host and not host.startswith("["):
        raise ValueError("an IPv6 address must be in brackets, such as [::1]:7001")
    return parse_host(host), parse_port(port)


def parse_host(text: str) -> str:
    """Validate a host name or IP address and strip IPv6 brackets. Raises ValueError."""
    _reject_url(text)
    if text.startswith("[") and text.endswith("]"):
        text = text[1:-1]
        if ":" not in text:
            raise ValueError("brackets are only for IPv6 addresses, such as [::1]")
    if not text:
        raise ValueError("the host is missing")
    if ":" in text or re.fullmatch(r"[0-9.]+", text):
        try:
            ipaddress.ip_address(text)
        except ValueError:
            raise ValueError(f"{text} is not an IP address") from None
    elif not _HOST_NAME.fullmatch(text):
        raise ValueError("is not a valid host name; use letters, digits, '-' and '.'")
    return text


def _reject_url(text: str) -> None:
    """Reject a URL explicitly, before its colon is mistaken for part of an IPv6 address."""
    if match := re.match(r"[A-Za-z]{1,10}://", text):
        raise ValueError(f"remove {match[0]}; use HOST:PORT, such as localhost:7001")


def check_message(message: str) -> str:
    """Return the message of a write unchanged. Raises ValueError if it is invalid."""
    try:
        size_bytes = len(message.encode())
    except UnicodeEncodeError:
        raise ValueError("the message is not valid UTF-8") from None
    if size_bytes > MAX_MESSAGE_BYTES:
        raise ValueError(
            f"the message has {size_bytes} bytes; shorten it to at most {MAX_MESSAGE_BYTES}"
        )
    return message


RUN_ID_DIGITS = 12
_RUN_TRAILER = re.compile(rf"\nAnchor-Run: ([0-9a-f]{{{RUN_ID_DIGITS}}})\Z")


def with_run(message: str, run_id: str) -> str:
    """Append the ID of a command's run to a message.

    As a part of the message, the ID is stored by every release that stores messages.
    """
    return f"{message}\nAnchor-Run: {run_id}"


def split_run(message: str) -> tuple[str, str]:
    """Return the text of a stored message, and the ID of its run or ""."""
    match = _RUN_TRAILER.search(message)
    return (message[: match.start()], match[1]) if match else (message, "")


def decode_message(field: bytes) -> str:
    """Return the message in a header or in gRPC metadata. Raises ValueError if it is invalid.

    The field is UTF-8 and may be percent-encoded. As in ``grpc-message``, a ``%`` that is not
    followed by two hexadecimal digits stands for itself.
    """
    try:
        return check_message(unquote_to_bytes(field).decode())
    except UnicodeDecodeError:
        raise ValueError(
            "the message is not valid UTF-8; percent-encode its UTF-8 bytes, and write % as %25"
        ) from None


def parse_port(text: str) -> int:
    """Parse a TCP port. Raises ValueError."""
    if re.fullmatch(r"[0-9]{1,5}", text) and 1 <= int(text) <= 65535:
        return int(text)
    raise ValueError("a port must be a number from 1 to 65535")


def is_wildcard(host: str) -> bool:
    """Return whether ``host`` is 0.0.0.0 or ::, which can be listened on but not connected to."""
    try:
        return ipaddress.ip_address(host).is_unspecified
    except ValueError:
        return False
