"""The plans there are: each says what to do, and does nothing."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias

from anchor.frozen import frozen

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from anchor.settings import Settings


@frozen
class Show:
    """Print this and be done; ``is_page``: through a pager, if there is a terminal."""

    text: str
    is_page: bool = False


@frozen
class Mistakes:
    """The command line cannot be obeyed. One line each; exit code 2."""

    lines: tuple[str, ...]
    hint: str = ""
    warnings: tuple[str, ...] = ()


@frozen
class RunNode:
    """Run one node here."""

    settings: Settings
    warnings: tuple[str, ...] = ()


@frozen
class RunCluster:
    """Run several nodes as children. ``nodes`` have everything but their ``peers`` decided."""

    nodes: tuple[Settings, ...]
    directory: Path
    warnings: tuple[str, ...] = ()


Variables: TypeAlias = tuple[tuple[str, str], ...]
"""What to set in the environment, where all clients look: whom to believe, and who asks."""

DEFAULT_ENDPOINTS = ("localhost:8001",)


@frozen
class RunVerb:
    """Talk to a cluster. ``operands`` are the arguments after the verb."""

    verb: str
    operands: tuple[str, ...]
    endpoints: tuple[str, ...] = DEFAULT_ENDPOINTS
    timeout_ms: int = 10_000
    patience_ms: int = 1_500  # while nobody is there at all, unless a timeout was asked for
    consistency: str = "linearizable"
    wait_ms: int | None = None
    as_json: bool = False
    as_learner: bool = False
    as_prefix: bool = False
    revision: int | None = None
    since: int | None = None
    ttl_ms: int | None = None
    value: str | None = None
    grants: Mapping[str, object] | None = None
    command: tuple[str, ...] = ()
    """To run after changes, or while a lock is held."""
    variables: Variables = ()
    warnings: tuple[str, ...] = ()


@frozen
class RunRecover:
    """Make a stopped node's directory the beginning of what goes on; ``show``: only look at it."""

    directory: Path
    members: Mapping[str, str]
    show: bool = False
    as_json: bool = False
    confirmed: bool = False
    warnings: tuple[str, ...] = ()


@frozen
class RunSnapshot:
    """Save a backup in ``file``, describe it, or restore it: ``action`` says which."""

    action: str
    file: Path
    source: RunVerb | None = None
    """Whom ``save`` asks for it."""
    settings: Settings | None = None
    """Those of the node whose directory ``restore`` makes."""
    as_json: bool = False
    warnings: tuple[str, ...] = ()


@frozen
class RunSecure:
    """Make certificates in ``directory``: ``action`` says which. ``nodes`` are ids and hosts."""

    action: str
    directory: Path
    nodes: Mapping[str, tuple[str, ...]]
    users: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


@frozen
class RunDashboard:
    """Show a cluster on this terminal; with ``node`` or ``cluster``, one that runs behind it."""

    endpoints: tuple[str, ...]
    theme: str | None = None  # None: whatever suits
    ascii_only: bool = False
    is_read_only: bool = False
    behind: RunNode | RunCluster | None = None
    arguments: tuple[str, ...] = ()
    """How to start what runs behind it."""
    variables: Variables = ()
    warnings: tuple[str, ...] = ()


Setting: TypeAlias = str | int | bool | list[str]
"""As a TOML file has it."""


@frozen
class RunInstall:
    """Make a service of a node with these settings.

    Its file becomes that of ``file``, if there is one, with ``changes``. ``secure`` is the folder
    whose certificates it gets.
    """

    settings: Settings
    file: Path | None
    changes: Mapping[str, Setting]
    secure: Path | None
    warnings: tuple[str, ...] = ()


@frozen
class RunUninstall:
    """Take the service back; the data stays."""

    warnings: tuple[str, ...] = ()


OfflinePlan = RunRecover | RunSnapshot | RunSecure | RunInstall | RunUninstall
Plan = Show | Mistakes | RunNode | RunCluster | RunDashboard | RunVerb | OfflinePlan
