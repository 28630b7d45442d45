"""Parses ``secure new``, ``add``, ``renew`` and ``admin``."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.config import value_types
from anchor.cli.config.loader import read_flags, unknown_variables
from anchor.cli.config.options import SECURE_OPTIONS
from anchor.cli.config.value_types import printable
from anchor.cli.help import of_offline_verb
from anchor.cli.parse.actions import Mistakes, Plan, RunSecure, Show
from anchor.cli.parse.sources import SWITCHES, Sources
from anchor.security.names import ANY_NODE

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_ACTIONS = ("new", "add", "renew", "admin")

_FOR_ALL = ("renew", "admin")


def plan_for(arguments: Sequence[str], environ: Mapping[str, str], program: str) -> Plan:
    """Return the plan for ``secure``."""
    problems: list[str] = []
    flags = read_flags(arguments, SECURE_OPTIONS, SWITCHES, problems)
    if flags.switches & {"--help", "-h"}:
        return Show(of_offline_verb("secure", program))
    given = Sources(flags.options)
    nodes = dict(given.get("node", {}))
    if "any-node" in given.given:
        nodes[ANY_NODE] = given.get("any-node", ())
    users = given.get("user", ())
    action, *operands = flags.positionals[1:] or ("",)
    directory = _directory_in(operands, action, problems)
    if action not in _ACTIONS:
        said = f"unknown action {printable(action, 60)}" if action else "missing action"
        problems[:] = [f"secure: {said}; use new, add, renew or admin"]
    elif action in _FOR_ALL and flags.options:
        problems.append(f"secure {action}: applies to the whole directory; remove the flags")
    elif action == "new" and users:
        problems.append("--user: applies only to secure add")
    elif action not in _FOR_ALL and not (flags.options or flags.unknown):
        problems.append(f"secure {action}: specify a node, such as --node node1=10.0.0.1")
    if problems:
        return Mistakes(tuple(problems), f"Try: {program} secure --help")
    return RunSecure(action, directory, nodes, users, tuple(unknown_variables(environ)))


def _directory_in(operands: Sequence[str], action: str, problems: list[str]) -> Path:
    if len(operands) != 1:
        problems.append(f"secure {action}: usage: secure {action} DIR")
        return Path()
    try:
        return value_types.directory(operands[0])
    except ValueError as error:
        problems.append(f"secure {action}: {error}")
        return Path()
