"""Parses what is particular to the diagnostics."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.cli.config.subcommands import DIAGNOSTICS

if TYPE_CHECKING:
    from anchor.cli.config.loader import Flags

DU_TIMEOUT_MS = 60_000
"""``du`` reads every key, which takes a few seconds per million."""


def diagnostic_errors(subcommand: str, flags: Flags) -> list[str]:
    """Return the usage errors that the option table cannot express."""
    errors = []
    separator = flags.options.get("separator")
    if subcommand == "du" and separator is not None and not separator.value:
        errors.append("--separator: is empty; give at least one character, such as / or :")
    return errors


def diagnostic_fields(subcommand: str, flags: Flags) -> dict[str, Any]:
    """Return the fields of a diagnostic's ``RunSubcommand``; none for another subcommand."""
    if subcommand not in DIAGNOSTICS:
        return {}
    names = (option.name for option in DIAGNOSTICS[subcommand].options)
    options = {name: flags.options[name].value for name in names if name in flags.options}
    return {"options": options} | ({"timeout_ms": DU_TIMEOUT_MS} if subcommand == "du" else {})
