"""The plan classes: immutable descriptions of what a command line requests."""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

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


@dataclass(frozen=True, slots=True)
class CheckNodes:
    """Check the settings of nodes, and start none."""

    nodes: tuple[Settings, ...]
    warnings: tuple[str, ...] = ()


type Variables = tuple[tuple[str, str], ...]
"""Environment variables to set so that clients find the CA and their credentials."""

DEFAULT_ENDPOINTS = ("localhost:8001",)


@dataclass(frozen=True, slots=True)
class RunSubcommand:
    """Run a client subcommand against a cluster. ``operands`` are its positional arguments."""

    subcommand: str
    operands: tuple[str, ...]
    endpoints: tuple[str, ...] = DEFAULT_ENDPOINTS
    timeout_ms: int = 10_000
    connect_timeout_ms: int = 1_500  # applies while no endpoint accepts a connection
    consistency: str = "linearizable"
    options: Mapping[str, Any] = field(default_factory=dict)
    """The values of the subcommand's own options that were given, by name."""
    switches: frozenset[str] = frozenset()
    """The switches that were given, such as ``--prefix``."""
    command: tuple[str, ...] = ()
    """The command after ``--``, for the subcommands that run one."""
    is_consul: bool = field(default=False, compare=False)
    """Whether it was spelled ``kv ...``, so that its input has the meaning that Consul gives it."""
    recipients_path: Path | None = None
    """The ``recipients-file`` of a client's file, which does not itself request encryption."""
    notes: tuple[str, ...] = ()
    """How times without a zone were read."""
    idempotency_key: str = field(default="", compare=False)
    """The key with which the subcommand's write was sent already, with an unknown outcome."""
    has_default_endpoints: bool = field(default=False, compare=False)
    """Whether no flag, variable or file has selected a cluster."""
    is_installed_node: bool = False
    """Whether the endpoint is that of this host's installed node, although nothing selected it."""
    variables: Variables = ()
    warnings: tuple[str, ...] = ()

    @property
    def as_json(self) -> bool:
        """Whether ``--json`` was given."""
        return "--json" in self.switches

    @property
    def is_dry_run(self) -> bool:
        """Whether ``--dry-run`` was given."""
        return "--dry-run" in self.switches

    @property
    def recipients(self) -> set[str]:
        """The public keys for which values are encrypted."""
        return {*self.options.get("recipient", ()), *self.options.get("recipients-file", ())}

    @property
    def should_decrypt(self) -> bool:
        """Whether ``get`` or ``export`` gives plain text, once ``variables`` are in effect."""
        identity = self.options.get("identity") or os.environ.get("ANCHOR_IDENTITY")
        return bool(identity) and "--no-decrypt" not in self.switches

    def seconds(self, name: str) -> float | None:
        """Return the value of a TIME option in seconds, or None if it was not given."""
        milliseconds: int | None = self.options.get(name)
        return None if milliseconds is None else milliseconds / 1000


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
    has_default_endpoints: bool = field(default=False, compare=False)  # as in RunSubcommand
    is_installed_node: bool = False
    variables: Variables = ()
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalPlan:
    """The base of a local subcommand's plan. The subclass's module executes it, in ``run``."""

    warnings: tuple[str, ...] = ()

    def runs_long(self) -> bool:
        """As in ``Subcommand``. A plan that switches to a user who may lack access counts too."""
        return False


Plan = (
    Show
    | UsageErrors
    | RunNode
    | RunCluster
    | CheckNodes
    | RunDashboard
    | RunSubcommand
    | LocalPlan
)
