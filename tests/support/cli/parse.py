"""Parses command lines, and returns the action or the usage errors."""

from __future__ import annotations

from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import Plan, RunNode, UsageErrors
from anchor.settings import Settings


def plan(line: str = "", **environ: str) -> Plan:
    """Parse a command line whose arguments contain no spaces."""
    return parse_command_line(line.split(), environ, "anchor")


def node(line: str, **environ: str) -> Settings:
    """Parse a command line that must be a valid node."""
    parsed = plan(line, **environ)
    assert isinstance(parsed, RunNode), parsed
    return parsed.settings


def usage_errors(line: str, **environ: str) -> tuple[str, ...]:
    """Return the usage errors of an invalid command line."""
    parsed = plan(line, **environ)
    assert isinstance(parsed, UsageErrors), parsed
    return parsed.lines
