"""Parses ``secure new``, ``add``, ``renew`` and ``admin``."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.config import value_types
from anchor.cli.config.loader import read_flags, unknown_variables
from anchor.cli.config.options import SECURE_OPTIONS
from anchor.cli.config.value_types import printable
from anchor.cli.help import offline_help
from anchor.cli.parse.actions import Plan, RunSecure, Show, UsageErrors
from anchor.cli.parse.sources import GLOBAL_SWITCHES, Sources
from anchor.security.names import ANY_NODE

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_ACTIONS = ("new", "add", "renew", "admin")

_ACTIONS_WITHOUT_FLAGS = ("renew", "admin")


def parse(arguments: Sequence[str], environ: Mapping[str, str], program: str) -> Plan:
    """Return the plan for ``secure``."""
    problems: list[str] = []
    flags = read_flags(arguments, SECURE_OPTIONS, GLOBAL_SWITCHES, problems)
    if flags.switches & {"--help", "-h"}:
        return Show(offline_help("secure", program))
    sources = Sources(flags.options)
    nodes = dict(sources.get("node", {}))
    if "any-node" in sources.given:
        nodes[ANY_NODE] = sources.get("any-node", ())
    users = sources.get("user", ())
    action, *operands = flags.positionals[1:] or ("",)
    directory = _directory_operand(operands, action, problems)
    if action not in _ACTIONS:
        problem = f"unknown action {printable(action, 60)}" if action else "missing action"
        problems[:] = [f"secure: {problem}; use new, add, renew or admin"]
    elif action in _ACTIONS_WITHOUT_FLAGS and flags.options:
        problems.append(f"secure {action}: applies to the whole directory; remove the flags")
    elif action == "new" and users:
        problems.append("--user: applies only to secure add")
    elif action not in _ACTIONS_WITHOUT_FLAGS and not (flags.options or flags.unknown):
        problems.append(f"secure {action}: specify a node, such as --node node1=10.0.0.1")
    if problems:
        return UsageErrors(tuple(problems), f"Try: {program} secure --help")
    return RunSecure(action, directory, nodes, users, tuple(unknown_variables(environ)))


def _directory_operand(operands: Sequence[str], action: str, problems: list[str]) -> Path:
    if len(operands) != 1:
        problems.append(f"secure {action}: usage: secure {action} DIR")
        return Path()
    try:
        return value_types.directory(operands[0])
    except ValueError as error:
        problems.append(f"secure {action}: {error}")
        return Path()
