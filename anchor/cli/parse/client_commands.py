"""Parses a subcommand that sends requests to a cluster, as its ``Subcommand`` declares."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.cli.options.loader import read_flags, unknown_variables
from anchor.cli.options.options import (
    CONFIG_OPTION,
    JSON_SWITCH,
    NODE_OPTIONS,
    SUBCOMMAND_OPTIONS,
)
from anchor.cli.options.value_types import restore_point
from anchor.cli.parse.actions import Plan, RunSubcommand, Show, UsageErrors
from anchor.cli.parse.sources import (
    Sources,
    apply_configured_recipients,
    client_sources,
    credential_variables,
)
from anchor.cli.parse.subcommands import (
    JSON_SUBCOMMANDS,
    SUBCOMMANDS,
    CommandLine,
    Subcommand,
    connection_options,
    load,
    syntax_of,
)
from anchor.cli.usage.help import Help, subcommand_help
from anchor.conventions.text import printable

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence


def parse(name: str, arguments: Sequence[str], environ: Mapping[str, str], program: str) -> Plan:
    """Return the plan for a client subcommand."""
    subcommand = load(name)
    problems: list[str] = []
    arguments, command = _split_command(name, arguments, problems)
    options = (*SUBCOMMAND_OPTIONS, CONFIG_OPTION, *subcommand.options)
    if any(each.partition("=")[0] == "--archive" for each in arguments):  # it has its own clock
        options = tuple(
            each._replace(parse=restore_point) if each.metavar == "POINT" else each
            for each in options
        )
    switches = (JSON_SWITCH, *subcommand.switches)
    flags = read_flags(arguments, options, switches, problems, node_flag_errors(name))
    if flags.has_help:
        return Show(subcommand_help(program, help_of(name)))
    # An invalid variable is an error only for the subcommands that use it.
    sources = client_sources(flags, environ, connection_options(subcommand), problems)
    if subcommand.needs_recipients(flags):
        apply_configured_recipients(sources, flags)
    line = CommandLine(program, name, arguments, environ, flags, problems)
    problems += _errors(line, subcommand)
    if problems:
        return UsageErrors(tuple(dict.fromkeys(problems)), _hint(line, subcommand))
    return replace(
        connection_plan(name, sources, subcommand.timeout_ms),
        operands=line.operands,
        options={
            each.name: sources.get(each.name)
            for each in subcommand.options
            if each.name in flags.options
        },
        switches=flags.switches,
        command=command,
        recipients_path=sources.recipients_path,
        notes=sources.point_notes(options),
        warnings=(*unknown_variables(environ), *_wildcard_warnings(line, subcommand, sources)),
    )


def node_flag_errors(name: str) -> dict[str, str]:
    """Return the error for each flag of a node that is given to a client."""
    return {each.flag: f"is a node option; use --endpoints with {name}" for each in NODE_OPTIONS}


def connection_plan(name: str, sources: Sources, timeout_ms: int | None = None) -> RunSubcommand:
    """Return a plan that has only the connection options. ``timeout_ms`` replaces the default."""
    defaults = RunSubcommand(name, ())
    return replace(
        defaults,
        endpoints=sources.get("endpoints", defaults.endpoints),
        timeout_ms=sources.get("timeout", timeout_ms or defaults.timeout_ms),
        connect_timeout_ms=sources.get("timeout", defaults.connect_timeout_ms),
        consistency=sources.get("consistency", defaults.consistency),
        has_default_endpoints=sources.has_default_endpoints,
        variables=credential_variables(sources),
    )


def _split_command(
    name: str, arguments: Sequence[str], problems: list[str]
) -> tuple[Sequence[str], tuple[str, ...]]:
    """Split off the command after ``--``, if the synopsis has one."""
    synopsis = SUBCOMMANDS[name].synopsis
    if "-- COMMAND" in synopsis and "--" in arguments:
        separator = arguments.index("--")
        if len(arguments) == separator + 1:
            problems.append("--: must be followed by the command to run")
        return arguments[:separator], tuple(arguments[separator + 1 :])
    if " -- COMMAND" in synopsis:  # not in brackets
        problems.append(f"{name}: usage: {synopsis}")
    return arguments, ()


def _errors(line: CommandLine, subcommand: Subcommand) -> Iterator[str]:
    name, flags = line.subcommand, line.flags
    low, high = subcommand.operands
    # An unknown flag may have consumed an operand as its value; avoid a second error.
    if not low <= len(line.operands) <= high and not flags.unknown:
        yield f"{name}: usage: {SUBCOMMANDS[name].synopsis}"
    if not subcommand.is_read and "consistency" in flags.options:
        yield f"--consistency: applies to reads such as get, not to {name}"
    if not SUBCOMMANDS[name].has_json and "--json" in flags.switches:
        yield f"--json: applies to {JSON_SUBCOMMANDS}, not to {name}"
    yield from subcommand.check(line)


def _hint(line: CommandLine, subcommand: Subcommand) -> str:
    """Return the advice that follows the usage errors."""
    hint, high = line.hint, subcommand.operands[1]
    if high and line.flags.unknown and "-- COMMAND" not in SUBCOMMANDS[line.subcommand].synopsis:
        hint += "\nPut '--' before a key or value that starts with '-'."
    if subcommand.extra_operands_hint and len(line.operands) > high:
        hint += f"\n{subcommand.extra_operands_hint}"
    return hint


def _wildcard_warnings(line: CommandLine, subcommand: Subcommand, sources: Sources) -> list[str]:
    """Warn about a prefix such as ``app/*``, which would otherwise silently match nothing."""
    switches = line.flags.switches
    has_prefix = "--prefix" in switches or (subcommand.has_prefix and "--exact" not in switches)
    prefixes = line.operands if has_prefix else (sources.get("prefix", ""),)
    return [
        f"'*' is no wildcard and matches only itself; a prefix needs none: "
        f"'{printable(prefix.rstrip('*'), 80)}'"
        for prefix in prefixes
        if prefix.endswith("*")
    ]


def help_of(name: str) -> Help:
    """Return the parts of a client subcommand's ``--help``."""
    entry, subcommand = SUBCOMMANDS[name], load(name)
    consistency = [each for each in connection_options(subcommand) if each.name == "consistency"]
    return Help(
        entry.synopsis,
        entry.summary,
        subcommand.examples,
        subcommand.page,
        subcommand.details,
        (*subcommand.options, *syntax_of(name).switches, *consistency),
        connects=True,
        has_exit_codes=True,
    )
