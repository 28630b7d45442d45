"""Parses the subcommands that send requests to a cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.cli.config import value_types, witness_types
from anchor.cli.config.loader import Flags, read_flags, unknown_variables
from anchor.cli.config.options import (
    INFO_OPTIONS,
    NODE_CONFIG_OPTION,
    NODE_OPTIONS,
    SUBCOMMAND_OPTIONS,
)
from anchor.cli.config.subcommands import JSON_SUBCOMMANDS, SUBCOMMANDS, WITH_CONSISTENCY, WITH_JSON
from anchor.cli.config.value_types import printable
from anchor.cli.help import subcommand_help
from anchor.cli.parse.actions import Plan, RunSubcommand, Show, UsageErrors
from anchor.cli.parse.archives import archive_in
from anchor.cli.parse.diagnostics import diagnostic_errors, diagnostic_fields
from anchor.cli.parse.file_names import looks_like_prefix, prefix_hint
from anchor.cli.parse.points import point_notes, points_in, unquoted_times
from anchor.cli.parse.sources import GLOBAL_SWITCHES, Sources, client_sources, credential_variables
from anchor.cli.parse.undo import parse_revisions, undo_errors

if TYPE_CHECKING:
    from collections.abc import Container, Mapping, Sequence

_REQUIRE_COMMAND = frozenset({"lock", "elect", "cron"})
_ACCEPT_COMMAND = _REQUIRE_COMMAND | {"watch"}

_WITH_PREFIX = frozenset({"ls", "log", "diff", "revert", "du"})

_FIELDS = {name: name for name in ("endpoints", "consistency", "revision", "since", "value")}
_FIELDS |= {f"{name}_ms": name for name in ("timeout", "wait", "ttl")}
_FIELDS["message"] = "message"
_FIELDS["prefix"] = "prefix"
_FIELDS |= {"timezone": "timezone", "grace_ms": "grace"}
_FIELDS["connect_timeout_ms"] = "timeout"
_FIELDS["limit"] = "limit"

MEMBERSHIP_TIMEOUT_MS = 35_000
"""Exceeds the node's 30 s timeout for a membership change, so that its response arrives."""


def parse(
    subcommand: str, arguments: Sequence[str], environ: Mapping[str, str], program: str
) -> Plan:
    """Return the plan for a client subcommand."""
    problems: list[str] = []
    misplaced = dict.fromkeys(
        (option.flag for option in NODE_OPTIONS),
        f"is a node option; use --endpoints with {subcommand}",
    )
    switches = {*GLOBAL_SWITCHES, "--json", *SUBCOMMANDS[subcommand].switches}
    options = [*SUBCOMMAND_OPTIONS, NODE_CONFIG_OPTION, *SUBCOMMANDS[subcommand].options]
    arguments, command = _split_command(subcommand, arguments, problems)
    flags = read_flags(arguments, options, switches, problems, misplaced)
    if flags.switches & {"--help", "-h"}:
        return Show(subcommand_help(subcommand, program))
    # An invalid variable is an error only for the subcommands that use it.
    is_read = subcommand in WITH_CONSISTENCY
    used = [option for option in SUBCOMMAND_OPTIONS if option.name != "consistency" or is_read]
    sources = client_sources(flags, environ, used, problems)
    operands = flags.positionals[len(subcommand.split()) :]
    low, high = SUBCOMMANDS[subcommand].operands
    # An unknown flag may have consumed an operand as its value; avoid a second error.
    if not low <= len(operands) <= high and not flags.unknown:
        problems.append(f"{subcommand}: usage: {SUBCOMMANDS[subcommand].synopsis}")
    if not is_read and "consistency" in flags.options:
        problems.append(f"--consistency: applies to reads such as get, not to {subcommand}")
    if subcommand not in WITH_JSON and "--json" in flags.switches:
        problems.append(f"--json: applies to {JSON_SUBCOMMANDS}, not to {subcommand}")
    as_prefix = "--prefix" in flags.switches
    problems += _operand_errors(subcommand, operands[:high], as_prefix=as_prefix)
    problems += _export_errors(operands[:high], sources) if subcommand == "export" else []
    problems += witness_types.operand_errors(operands[:1]) if subcommand == "witness set" else []
    problems += unquoted_times(arguments, options)
    problems += _history_errors(subcommand, operands, flags)
    problems += undo_errors(subcommand, operands[:high], flags)
    problems += diagnostic_errors(subcommand, flags)
    if problems:
        hint = _hint(subcommand, operands, flags, program)
        return UsageErrors(tuple(dict.fromkeys(problems)), hint)
    points = points_in(sources, options)
    fields = diagnostic_fields(subcommand, flags) | option_fields(sources, flags)
    if "since" in points:
        del fields["since"]
    if subcommand.startswith(("member ", "witness ")) and subcommand != "witness status":
        fields.setdefault("timeout_ms", MEMBERSHIP_TIMEOUT_MS)
    has_prefix = subcommand in _WITH_PREFIX and "--exact" not in flags.switches
    prefixes = operands if as_prefix or has_prefix else (fields.get("prefix", ""),)
    return RunSubcommand(
        subcommand,
        operands,
        as_json="--json" in flags.switches,
        as_learner="--learner" in flags.switches,
        as_prefix=as_prefix,
        is_dry_run="--dry-run" in flags.switches,
        is_confirmed="--yes" in flags.switches,
        is_forced="--force" in flags.switches,
        revisions=parse_revisions(operands) if subcommand == "undo" else (0, 0),
        allow_empty_values="--allow-empty-values" in flags.switches,
        is_exact="--exact" in flags.switches,
        with_values="--values" in flags.switches,
        points=points,
        archive=archive_in(sources, sources.get("archive")),
        notes=point_notes(sources, options),
        command=command,
        grants=_grants(sources, flags.switches),
        warnings=(*unknown_variables(environ), *_wildcard_warnings(prefixes)),
        **fields,
    )


def _hint(subcommand: str, operands: Sequence[str], flags: Flags, program: str) -> str:
    """Return the advice that follows the usage errors."""
    high = SUBCOMMANDS[subcommand].operands[1]
    hint = f"Try: {program} {subcommand} --help"
    if high and flags.unknown and subcommand not in _ACCEPT_COMMAND:
        hint += "\nPut '--' before a key or value that starts with '-'."
    if subcommand == "cron" and len(operands) > high:
        hint += "\nQuote the schedule, as in '*/5 * * * *', so that the shell leaves it alone."
    return hint


def _wildcard_warnings(prefixes: Sequence[str]) -> list[str]:
    """Warn about a prefix such as ``app/*``, which would otherwise silently match nothing."""
    return [
        f"'*' is no wildcard and matches only itself; a prefix needs none: "
        f"'{printable(prefix.rstrip('*'), 80)}'"
        for prefix in prefixes
        if prefix.endswith("*")
    ]


def option_fields(sources: Sources, flags: Flags) -> dict[str, Any]:
    """Return the fields of a ``RunSubcommand`` that come from the values of its options."""
    fields = {field: sources.get(name) for field, name in _FIELDS.items() if name in sources.given}
    return {**fields, "variables": credential_variables(sources, flags)}


def _grants(sources: Sources, switches: Container[str]) -> dict[str, object] | None:
    """Return the requested permissions in the HTTP API's format, or None if there are none."""
    grants: dict[str, object] = {
        name: [
            *({"prefix": prefix} for prefix in sources.get(name, ())),
            *({"key": key} for key in sources.get(f"{name}-key", ())),
        ]
        for name in ("read", "write")
    }
    grants |= {name: f"--{name}" in switches for name in ("state", "compact", "admin")}
    return {name: granted for name, granted in grants.items() if granted} or None


def _split_command(
    subcommand: str, arguments: Sequence[str], problems: list[str]
) -> tuple[Sequence[str], tuple[str, ...]]:
    """Split off the command after ``--``, for the subcommands that run one."""
    if subcommand in _ACCEPT_COMMAND and "--" in arguments:
        separator = arguments.index("--")
        if len(arguments) == separator + 1:
            problems.append("--: must be followed by the command to run")
        return arguments[:separator], tuple(arguments[separator + 1 :])
    if subcommand in _REQUIRE_COMMAND:
        problems.append(f"{subcommand}: usage: {SUBCOMMANDS[subcommand].synopsis}")
    return arguments, ()


def _history_errors(subcommand: str, operands: Sequence[str], flags: Flags) -> list[str]:
    errors = []
    if {"at", "revision"} <= flags.options.keys():
        errors.append("--at: cannot be combined with --revision; specify one of them")
    if subcommand == "diff" and "from" not in flags.options and not flags.unknown:
        errors.append("diff: --from is required, as in --from 1h or --from 4711")
    if "archive" not in flags.options:
        given = (each.flag for each in INFO_OPTIONS if each.name in flags.options)
        errors += [f"{flag}: requires --archive LOCATION" for flag in given]
    if "--exact" in flags.switches and not any(operands):
        errors.append("--exact: requires a key")
    return errors


def _export_errors(operands: Sequence[str], sources: Sources) -> list[str]:
    has_prefix = sources.get("prefix") is not None
    return [
        f"export: '{printable(name, 80)}' is not a file name; "
        + ("name the output file" if has_prefix else prefix_hint(name))
        for name in operands
        if looks_like_prefix(name)
    ]


def _operand_errors(subcommand: str, operands: Sequence[str], *, as_prefix: bool) -> list[str]:
    """Return errors for operands that every node would reject."""
    if subcommand in {"get", "put", "edit", "del", "watch"}:
        if operands[:1] == ("",) and as_prefix:
            return ["del: an empty prefix would delete all keys"] if subcommand == "del" else []
        if operands[:1] == ("",):
            return [f"{subcommand}: the key is empty; a key must have at least one byte"]
        return []
    if subcommand in _REQUIRE_COMMAND:
        return [f"{subcommand}: the name is empty"] if operands[:1] == ("",) else []
    if not subcommand.startswith(("member ", "leader ")):
        return []
    errors = []
    for text, check in zip(operands, (value_types.node_id, value_types.address), strict=False):
        try:
            check(text)
        except ValueError as error:
            errors.append(f"{subcommand}: {printable(text, 80)}: {error}")
    return errors
