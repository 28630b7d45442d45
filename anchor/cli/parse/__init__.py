"""Parses the command line, environment and configuration file into a plan.

:func:`parse_command_line` returns a plan, a value that describes what to do: :class:`RunNode`,
:class:`RunCluster`, :class:`RunSubcommand`, :class:`Show` (help, version) or another class in
``actions.py``. Parsing has no side effects, so it can run before gevent's monkey-patching.
:mod:`anchor.cli.run` executes the plan.

``parser.py`` identifies the subcommand and delegates to ``node.py``, ``client_commands.py``,
``offline.py``, ``secure.py``, ``service.py`` or ``dashboard.py``. ``sources.py`` merges flags,
environment and file.
"""

from __future__ import annotations

from anchor.cli.parse.actions import (
    DEFAULT_ENDPOINTS,
    OfflinePlan,
    Plan,
    RunCluster,
    RunDashboard,
    RunInstall,
    RunNode,
    RunRecover,
    RunSecure,
    RunSnapshot,
    RunSubcommand,
    RunUninstall,
    Show,
    UsageErrors,
)
from anchor.cli.parse.parser import parse_command_line

__all__ = [
    "DEFAULT_ENDPOINTS",
    "OfflinePlan",
    "Plan",
    "RunCluster",
    "RunDashboard",
    "RunInstall",
    "RunNode",
    "RunRecover",
    "RunSecure",
    "RunSnapshot",
    "RunSubcommand",
    "RunUninstall",
    "Show",
    "UsageErrors",
    "parse_command_line",
]
