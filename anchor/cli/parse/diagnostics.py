"""Parses what is particular to the diagnostics."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.cli.config.subcommands import DIAGNOSTICS

if TYPE_CHECKING:
    from anchor.cli.config.loader import Flags

DEFAULT_TIMEOUTS_MS = {"du": 60_000, "doctor": 20_000}
"""``du`` takes a few seconds per million keys, and ``doctor`` may wait twice for a slow member."""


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
    timeout_ms = DEFAULT_TIMEOUTS_MS.get(subcommand)
    return {"options": options} | ({"timeout_ms": timeout_ms} if timeout_ms else {})
