"""Parses ``recover`` and ``snapshot``.

``snapshot restore`` accepts node options, because it creates a node's data directory.
"""

from __future__ import annotations

from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING

from anchor.cli.config import value_types
from anchor.cli.config.loader import Flags, read_environment, read_flags, unknown_variables
from anchor.cli.config.options import (
    INFO_OPTIONS,
    JOIN_OPTIONS,
    NODE_CONFIG_OPTION,
    NODE_OPTIONS,
    RECOVER_NODE_OPTIONS,
    RECOVER_OPTIONS,
    RECOVER_SWITCHES,
    RESTORE_OPTIONS,
    SKIP_HASH_SWITCH,
    SUBCOMMAND_OPTIONS,
)
from anchor.cli.config.value_types import printable
from anchor.cli.help import offline_help
from anchor.cli.parse.actions import Plan, RunRecover, RunSnapshot, RunSubcommand, Show, UsageErrors
from anchor.cli.parse.archives import with_location
from anchor.cli.parse.client_commands import option_fields
from anchor.cli.parse.file_names import looks_like_prefix
from anchor.cli.parse.node import COMMON_SETTINGS, plan_node
from anchor.cli.parse.points import unquoted_times
from anchor.cli.parse.sources import GLOBAL_SWITCHES, Sources, client_sources, merge_sources
from anchor.security.witness_location import WitnessCredentials
from anchor.settings import S3_SCHEME, Settings

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from anchor.cli.config.options import Option

_ACTIONS = ("save", "info", "restore")


def parse(
    subcommand: str, arguments: Sequence[str], environ: Mapping[str, str], program: str
) -> Plan:
    """Return the plan for ``recover`` or ``snapshot``."""
    problems: list[str] = []
    plan = (_recover if subcommand == "recover" else _snapshot)(arguments, environ, problems)
    if isinstance(plan, Show):
        return Show(offline_help(subcommand, program))
    if problems or plan is None:
        warnings = plan.warnings if plan is not None else ()
        return UsageErrors(tuple(problems), f"Try: {program} {subcommand} --help", warnings)
    return plan


_HELP = Show("")


def _recover(
    arguments: Sequence[str], environ: Mapping[str, str], problems: list[str]
) -> Plan | None:
    options = (*RECOVER_NODE_OPTIONS, *RECOVER_OPTIONS)
    flags = _read_flags(arguments, options, ("--json", *RECOVER_SWITCHES), problems, "recover")
    if flags.switches & {"--help", "-h"}:
        return _HELP
    from_environment = read_environment(environ, RECOVER_NODE_OPTIONS, problems, flags.options)
    sources = Sources({**from_environment, **flags.options})
    show, yes = "--show" in flags.switches, "--yes" in flags.switches
    problems += [
        f"{printable(argument, 60)}: unexpected argument; separate members with commas"
        for argument in flags.positionals[1:]
    ]
    if "dir" not in sources.given:
        problems.append("--dir: is required; specify the data directory of a stopped node")
    if show and ("members" in sources.given or yes):
        problems.append("--show: cannot be combined with --members or --yes")
    if "--json" in flags.switches and not show:
        problems.append("--json: requires --show")
    if not show and "members" not in sources.given and not flags.unknown:
        problems.append(
            "--members: is required; usually only this node, such as --members node1=localhost:7001"
        )
    if problems:
        return None
    return RunRecover(
        sources.get("dir"),
        MappingProxyType(sources.get("members", {})),
        _witness_credentials(sources),
        show,
        "--json" in flags.switches,
        yes,
        "--no-fence" not in flags.switches,
        tuple(unknown_variables(environ)),
    )


def _witness_credentials(sources: Sources) -> WitnessCredentials:
    given = {
        COMMON_SETTINGS[name]: sources.get(name) for name in sources.given if "witness" in name
    }
    return WitnessCredentials.from_settings(Settings("", 0, sources.get("dir"), **given))


def _snapshot(
    arguments: Sequence[str], environ: Mapping[str, str], problems: list[str]
) -> Plan | None:
    all_options = (*NODE_OPTIONS, *SUBCOMMAND_OPTIONS, *RESTORE_OPTIONS)
    flags = read_flags(arguments, all_options, (*GLOBAL_SWITCHES, "--json", SKIP_HASH_SWITCH), [])
    if flags.switches & {"--help", "-h"}:
        return _HELP
    action, *operands = flags.positionals[1:] or ("",)
    if action not in _ACTIONS:
        problem = f"unknown action {printable(action, 60)}" if action else "missing action"
        problems.append(f"snapshot: {problem}; use save, info or restore")
        return None
    if len(operands) != 1 and not flags.unknown:
        problems.append(f"snapshot {action}: usage: snapshot {action} FILE")
        problems += unquoted_times(arguments, RESTORE_OPTIONS)
    if action == "save" and operands and operands[0].startswith(S3_SCHEME):
        problems.append("snapshot save: cannot write to S3; start the nodes with --backup-to")
    elif action == "save" and operands and operands[0] and looks_like_prefix(operands[0]):
        name = printable(operands[0], 80)
        problems.append(f"snapshot save: {name} is not a file name; name the backup's file")
    try:
        file = value_types.directory(operands[0]) if operands else Path()
    except ValueError as error:
        problems.append(f"snapshot {action}: {error}")
        file = Path()
    parse_action = {"save": _save, "info": _info, "restore": _restore}[action]
    plan = parse_action(file, arguments, environ, problems)
    if action == "save" or not operands or not isinstance(plan, RunSnapshot):
        return plan
    return with_location(plan, operands[0], flags, problems)


def _save(
    file: Path, arguments: Sequence[str], environ: Mapping[str, str], problems: list[str]
) -> Plan | None:
    options = (*SUBCOMMAND_OPTIONS, NODE_CONFIG_OPTION)
    flags = _read_flags(arguments, options, (), problems, "snapshot save")
    sources = client_sources(flags, environ, SUBCOMMAND_OPTIONS, problems)
    if problems:
        return None
    source = RunSubcommand("snapshot", (), **option_fields(sources, flags))
    return RunSnapshot("save", file, source=source, warnings=tuple(unknown_variables(environ)))


def _info(
    file: Path, arguments: Sequence[str], environ: Mapping[str, str], problems: list[str]
) -> Plan | None:
    flags = _read_flags(
        arguments, INFO_OPTIONS, ("--json", SKIP_HASH_SWITCH), problems, "snapshot info"
    )
    as_json = "--json" in flags.switches
    return RunSnapshot(
        "info",
        file,
        as_json=as_json,
        skip_hash_check=SKIP_HASH_SWITCH in flags.switches,
        warnings=tuple(unknown_variables(environ)),
    )


def _restore(
    file: Path, arguments: Sequence[str], environ: Mapping[str, str], problems: list[str]
) -> Plan | None:
    options = (*NODE_OPTIONS, *RESTORE_OPTIONS)
    flags = _read_flags(arguments, options, (SKIP_HASH_SWITCH,), problems, "snapshot restore")
    if "cluster" in flags.options:
        problems.append("--cluster: restore the backup to one node, then join the others to it")
    problems += [
        f"--{name}: a restore creates a new single-node cluster; remove this flag"
        for name in JOIN_OPTIONS
        if name in flags.options
    ]
    decided = {*flags.options, *JOIN_OPTIONS, "cluster"}
    sources = merge_sources(flags, environ, NODE_OPTIONS, problems, decided)
    for name in JOIN_OPTIONS:
        sources.given.pop(name, None)
    node = plan_node(sources, (*unknown_variables(environ), *sources.warnings()))
    return RunSnapshot(
        "restore",
        file,
        settings=node.settings,
        skip_hash_check=SKIP_HASH_SWITCH in flags.switches,
        warnings=node.warnings,
    )


def _read_flags(
    arguments: Sequence[str],
    options: Sequence[Option],
    switches: Sequence[str],
    problems: list[str],
    subcommand: str,
) -> Flags:
    misplaced = {
        option.flag: f"does not apply to {subcommand}"
        for option in (*NODE_OPTIONS, *SUBCOMMAND_OPTIONS, *RESTORE_OPTIONS)
        if option not in options
    }
    for switch in {"--json", SKIP_HASH_SWITCH} - set(switches):
        misplaced[switch] = f"does not apply to {subcommand}"
    return read_flags(arguments, options, (*GLOBAL_SWITCHES, *switches), problems, misplaced)
