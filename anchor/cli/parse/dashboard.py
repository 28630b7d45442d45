"""Parses ``dashboard`` and ``--tui``."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.cli.config.loader import read_environment, read_flags, unknown_variables
from anchor.cli.config.options import (
    CLIENT_OPTIONS,
    DASHBOARD_OPTIONS,
    NODE_FILE_OPTION,
    NODE_OPTIONS,
)
from anchor.cli.config.value_types import printable
from anchor.cli.help import of_dashboard
from anchor.cli.parse.actions import (
    DEFAULT_ENDPOINTS,
    Mistakes,
    Plan,
    RunCluster,
    RunDashboard,
    RunNode,
    Show,
)
from anchor.cli.parse.sources import SWITCHES, Sources, ask_node_of_file, variables_of
from anchor.settings import is_wildcard, join_address

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


def plan_for(arguments: Sequence[str], environ: Mapping[str, str], program: str) -> Plan:
    """Return the plan for ``dashboard``."""
    problems: list[str] = []
    options = (*CLIENT_OPTIONS, NODE_FILE_OPTION, *DASHBOARD_OPTIONS)
    elsewhere = {
        option.flag: "is a node option; use --endpoints with dashboard" for option in NODE_OPTIONS
    }
    flags = read_flags(arguments, options, SWITCHES, problems, elsewhere)
    if flags.switches & {"--help", "-h"}:
        return Show(of_dashboard(program))
    problems += [
        f"{printable(word, 60)}: unexpected argument; use --endpoints HOST:PORT"
        for word in flags.positionals[1:]
    ]
    in_environment = (*CLIENT_OPTIONS, *DASHBOARD_OPTIONS)
    from_environment = read_environment(environ, in_environment, problems, flags.options)
    sources = Sources({**from_environment, **flags.options})
    ask_node_of_file(sources, flags, problems)
    if problems:
        return Mistakes(tuple(problems), f"Try: {program} dashboard --help")
    endpoints = sources.get("endpoints", DEFAULT_ENDPOINTS)
    return replace(
        _made(endpoints, sources),
        variables=variables_of(sources, flags),
        warnings=tuple(unknown_variables(environ)),
    )


def in_front_of(behind: RunNode | RunCluster, sources: Sources, arguments: Sequence[str]) -> Plan:
    """Return the plan for ``--tui``: the dashboard, with a node or cluster in the background."""
    nodes = behind.nodes if isinstance(behind, RunCluster) else (behind.settings,)
    endpoints = []
    for node in nodes:
        host = node.host
        if is_wildcard(host):
            host = "::1" if ":" in host else "127.0.0.1"
        scheme = "" if node.credentials is None else "https://"
        endpoints.append(scheme + join_address(host, node.http_port))
    credentials = nodes[0].credentials
    authority = "" if credentials is None else str(credentials.authority.absolute())
    return replace(
        _made(tuple(endpoints), sources),
        behind=behind,
        arguments=tuple(_without_ours(arguments)),
        variables=(("ANCHOR_CA", authority),) if authority else (),
        warnings=behind.warnings,
    )


def _made(endpoints: tuple[str, ...], sources: Sources) -> RunDashboard:
    return RunDashboard(
        endpoints,
        theme=sources.get("theme"),
        ascii_only=sources.get("ascii", False),
        is_read_only=sources.get("read-only", False),
    )


def _without_ours(arguments: Sequence[str]) -> list[str]:
    """Remove ``--tui``, the dashboard flags and their values from the arguments."""
    ours = {option.flag: option for option in DASHBOARD_OPTIONS} | {
        option.flag: option for option in NODE_OPTIONS if option.name == "tui"
    }
    kept: list[str] = []
    is_value = False
    for argument in arguments:
        option = ours.get(argument.partition("=")[0])
        if option is not None:
            is_value = "=" not in argument and not option.is_switch
        elif is_value:
            is_value = False
        else:
            kept.append(argument)
    return kept
