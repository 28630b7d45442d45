"""The plan classes: immutable descriptions of what a command line requests."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from anchor.client.history.points import Point
    from anchor.security.witness_location import WitnessCredentials
    from anchor.settings import Settings


@dataclass(frozen=True, slots=True)
class Show:
    """Print a text and exit. A manual page (``is_page``) goes through a pager on a terminal."""

    text: str
    is_page: bool = False


@dataclass(frozen=True, slots=True)
class UsageErrors:
    """Print usage errors, one per line, and exit with code 2."""

    lines: tuple[str, ...]
    hint: str = ""
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RunNode:
    """Run one node."""

    settings: Settings
    warnings: tuple[str, ...] = ()
    options: Mapping[str, object] = field(default_factory=dict, compare=False, repr=False)
    """The values that flags, variables and the configuration file gave, by option name."""


@dataclass(frozen=True, slots=True)
class RunCluster:
    """Run several nodes as child processes. Their settings are complete except for ``peers``."""

    nodes: tuple[Settings, ...]
    directory: Path
    warnings: tuple[str, ...] = ()


Variables: TypeAlias = tuple[tuple[str, str], ...]
"""Environment variables to set so that clients find the CA and their credentials."""

DEFAULT_ENDPOINTS = ("localhost:8001",)


@dataclass(frozen=True, slots=True)
class ArchiveOptions:
    """The archive to read: a directory or an ``s3://`` address, and a cluster in it."""

    location: Path | str
    identity: Path | None = None
    cluster_id: str = ""


@dataclass(frozen=True, slots=True)
class RunSubcommand:
    """Run a client subcommand against a cluster. ``operands`` are its positional arguments."""

    subcommand: str
    operands: tuple[str, ...]
    endpoints: tuple[str, ...] = DEFAULT_ENDPOINTS
    timeout_ms: int = 10_000
    connect_timeout_ms: int = 1_500  # applies while no endpoint accepts a connection
    consistency: str = "linearizable"
    wait_ms: int | None = None
    as_json: bool = False
    as_learner: bool = False
    as_prefix: bool = False
    prefix: str | None = None  # for ``export`` and ``undo``, whose operand is no key
    is_dry_run: bool = False
    is_confirmed: bool = False
    is_forced: bool = False
    revisions: tuple[int, int] = (0, 0)  # the first and the last for ``undo``
    allow_empty_values: bool = False
    revision: int | None = None
    since: int | None = None
    points: Mapping[str, Point] = field(default_factory=dict)
    """The points in history that were given, by the name of their option."""
    archive: ArchiveOptions | None = None
    is_exact: bool = False
    with_values: bool = False
    ttl_ms: int | None = None
    limit: int | None = None
    message: str | None = None
    value: str | None = None
    timezone: str | None = None
    grace_ms: int | None = None
    grants: Mapping[str, object] | None = None
    options: Mapping[str, Any] = field(default_factory=dict)
    """The values of a diagnostic's own options that were given, by name."""
    command: tuple[str, ...] = ()
    """The command that ``watch``, ``lock``, ``elect`` or ``cron`` runs."""
    notes: tuple[str, ...] = ()
    """How times without a zone were read."""
    variables: Variables = ()
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RunRecover:
    """Force a new membership on a stopped node's data directory, or only ``show`` its state."""

    directory: Path
    members: Mapping[str, str]
    witness_credentials: WitnessCredentials
    show: bool = False
    as_json: bool = False
    confirmed: bool = False
    may_fence: bool = True
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RunSnapshot:
    """Run ``snapshot save``, ``info`` or ``restore`` (the ``action``) on ``file``."""

    action: str
    file: Path | str
    """A string is an ``s3://`` address."""
    source: RunSubcommand | None = None
    """The connection options for ``save``."""
    settings: Settings | None = None
    """The settings of the node whose data directory ``restore`` creates."""
    as_json: bool = False
    skip_hash_check: bool = False
    """Whether to accept an etcd database that has no hash."""
    archive: ArchiveOptions | None = None
    """Set if the operand is a location with many backups, rather than one file."""
    point: Point | None = None
    identity: Path | None = None
    notes: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RunSecure:
    """Run ``secure ACTION`` on ``directory``. ``nodes`` maps node IDs to host names."""

    action: str
    directory: Path
    nodes: Mapping[str, tuple[str, ...]]
    users: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RunDashboard:
    """Run the dashboard, and with ``--tui`` also the node or cluster in ``background``."""

    endpoints: tuple[str, ...]
    theme: str | None = None  # None selects the default
    ascii_only: bool = False
    is_read_only: bool = False
    background: RunNode | RunCluster | None = None
    arguments: tuple[str, ...] = ()
    """The command-line arguments that start ``background``."""
    variables: Variables = ()
    warnings: tuple[str, ...] = ()


Setting: TypeAlias = str | int | bool | list[str]
"""A value in the TOML configuration file."""


@dataclass(frozen=True, slots=True)
class RunInstall:
    """Install a node as a systemd service.

    The service's configuration is ``file``, if any, with ``changes`` applied. ``secure`` is the
    directory to copy certificates from.
    """

    settings: Settings
    file: Path | None
    changes: Mapping[str, Setting]
    secure: Path | None
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RunUninstall:
    """Remove the systemd service and keep its data."""

    warnings: tuple[str, ...] = ()


OfflinePlan = RunRecover | RunSnapshot | RunSecure | RunInstall | RunUninstall
Plan = Show | UsageErrors | RunNode | RunCluster | RunDashboard | RunSubcommand | OfflinePlan
