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
    NODE_FILE_OPTION,
    NODE_OPTIONS,
    OFFLINE_OPTIONS,
    OFFLINE_SWITCHES,
    VERB_OPTIONS,
)
from anchor.cli.config.value_types import printable
from anchor.cli.help import of_offline_verb
from anchor.cli.parse.actions import (
    DEFAULT_CONNECT_TIMEOUT_MS,
    Mistakes,
    Plan,
    RunRecover,
    RunSnapshot,
    RunVerb,
    Show,
)
from anchor.cli.parse.node import plan_node
from anchor.cli.parse.sources import SWITCHES, Sources, ask_node_of_file, merged, variables_of

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from anchor.cli.config.options import Option

_DIRECTORY = tuple(option for option in NODE_OPTIONS if option.name == "dir")
_ACTIONS = ("save", "info", "restore")
# ``snapshot restore`` rejects these as flags. It ignores them in the environment and the
# configuration file, where they are meant for the node's later starts.
_JOINING = ("peers", "bootstrap-expect", "learner", "replace", "replace-lost")


def plan_for(verb: str, arguments: Sequence[str], environ: Mapping[str, str], program: str) -> Plan:
    """Return the plan for ``recover`` or ``snapshot``."""
    problems: list[str] = []
    made: Plan | None
    if verb == "recover":
        made = _recover(arguments, environ, problems)
    else:
        made = _snapshot(arguments, environ, problems)
    if isinstance(made, Show):
        return Show(of_offline_verb(verb, program))
    if problems or made is None:
        warnings = made.warnings if made is not None else ()
        return Mistakes(tuple(problems), f"Try: {program} {verb} --help", warnings)
    return made


_HELP = Show("")


def _recover(
    arguments: Sequence[str], environ: Mapping[str, str], problems: list[str]
) -> Plan | None:
    options = (*_DIRECTORY, *OFFLINE_OPTIONS)
    flags = _read(arguments, options, ("--json", *OFFLINE_SWITCHES), problems, "recover")
    if flags.switches & {"--help", "-h"}:
        return _HELP
    from_environment = read_environment(environ, _DIRECTORY, problems, flags.options)
    sources = Sources({**from_environment, **flags.options})
    show, yes = "--show" in flags.switches, "--yes" in flags.switches
    problems += [
        f"{printable(word, 60)}: unexpected argument; separate members with commas"
        for word in flags.positionals[1:]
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
        show,
        "--json" in flags.switches,
        yes,
        tuple(unknown_variables(environ)),
    )


def _snapshot(
    arguments: Sequence[str], environ: Mapping[str, str], problems: list[str]
) -> Plan | None:
    everything = (*NODE_OPTIONS, *VERB_OPTIONS)
    words = read_flags(arguments, everything, (*SWITCHES, "--json"), [])
    if words.switches & {"--help", "-h"}:
        return _HELP
    action, *operands = words.positionals[1:] or ("",)
    if action not in _ACTIONS:
        given = f"unknown action {printable(action, 60)}" if action else "missing action"
        problems.append(f"snapshot: {given}; use save, info or restore")
        return None
    if len(operands) != 1 and not words.unknown:
        problems.append(f"snapshot {action}: usage: snapshot {action} FILE")
    try:
        file = value_types.directory(operands[0]) if operands else Path()
    except ValueError as error:
        problems.append(f"snapshot {action}: {error}")
        file = Path()
    make = {"save": _save, "info": _info, "restore": _restore}[action]
    return make(file, arguments, environ, problems)


def _save(
    file: Path, arguments: Sequence[str], environ: Mapping[str, str], problems: list[str]
) -> Plan | None:
    flags = _read(arguments, (*VERB_OPTIONS, NODE_FILE_OPTION), (), problems, "snapshot save")
    from_environment = read_environment(environ, VERB_OPTIONS, problems, flags.options)
    sources = Sources({**from_environment, **flags.options})
    ask_node_of_file(sources, flags, problems)
    names = {"endpoints": "endpoints", "timeout": "timeout_ms", "consistency": "consistency"}
    given = {names[name]: sources.get(name) for name in sources.given if name in names}
    if problems:
        return None
    warnings = tuple(unknown_variables(environ))
    source = RunVerb(
        "snapshot",
        (),
        patience_ms=sources.get("timeout", DEFAULT_CONNECT_TIMEOUT_MS),
        variables=variables_of(sources, flags),
        **given,
    )
    return RunSnapshot("save", file, source=source, warnings=warnings)


def _info(
    file: Path, arguments: Sequence[str], environ: Mapping[str, str], problems: list[str]
) -> Plan | None:
    flags = _read(arguments, (), ("--json",), problems, "snapshot info")
    as_json = "--json" in flags.switches
    return RunSnapshot("info", file, as_json=as_json, warnings=tuple(unknown_variables(environ)))


def _restore(
    file: Path, arguments: Sequence[str], environ: Mapping[str, str], problems: list[str]
) -> Plan | None:
    flags = _read(arguments, NODE_OPTIONS, (), problems, "snapshot restore")
    if "cluster" in flags.options:
        problems.append("--cluster: restore the backup to one node, then join the others to it")
    problems += [
        f"--{name}: a restore creates a new single-node cluster; remove this flag"
        for name in _JOINING
        if name in flags.options
    ]
    decided = {*flags.options, *_JOINING, "cluster"}
    sources = merged(flags, environ, NODE_OPTIONS, problems, decided)
    for name in _JOINING:
        sources.given.pop(name, None)
    node = plan_node(sources, (*unknown_variables(environ), *sources.doubts()))
    return RunSnapshot("restore", file, settings=node.settings, warnings=node.warnings)


def _read(
    arguments: Sequence[str],
    options: Sequence[Option],
    switches: Sequence[str],
    problems: list[str],
    verb: str,
) -> Flags:
    elsewhere = {
        option.flag: f"does not apply to {verb}"
        for option in (*NODE_OPTIONS, *VERB_OPTIONS)
        if option not in options
    }
    if "--json" not in switches:
        elsewhere["--json"] = f"does not apply to {verb}"
    return read_flags(arguments, options, (*SWITCHES, *switches), problems, elsewhere)
