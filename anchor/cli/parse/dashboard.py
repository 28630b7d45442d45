"""Builds the dashboard's plan, for ``--tui`` and for the ``dashboard`` subcommand."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.cli.options.options import DASHBOARD_OPTIONS, NODE_OPTIONS
from anchor.cli.parse.actions import Plan, RunCluster, RunDashboard, RunNode
from anchor.cli.parse.sources import Sources, server_ca_file
from anchor.settings import is_wildcard, join_address

if TYPE_CHECKING:
    from collections.abc import Sequence


def with_dashboard(
    background: RunNode | RunCluster, sources: Sources, arguments: Sequence[str]
) -> Plan:
    """Return the plan for ``--tui``: the dashboard, with a node or cluster in the background."""
    nodes = background.nodes if isinstance(background, RunCluster) else (background.settings,)
    endpoints = []
    for node in nodes:
        host = node.host
        if is_wildcard(host):
            host = "::1" if ":" in host else "127.0.0.1"
        scheme = "" if node.credentials is None else "https://"
        address = join_address(host, node.http_port)
        # An ordinary server certificate may list only the advertised name.
        endpoints.append(scheme + (node.http_address if sources.get("cert-file") else address))
    credentials = nodes[0].credentials
    ca_path = ""
    if credentials is not None:
        own_ca = server_ca_file(sources) if isinstance(background, RunNode) else None
        ca_path = str((own_ca or credentials.ca).absolute())
    return replace(
        dashboard_plan(tuple(endpoints), sources),
        background=background,
        arguments=tuple(_without_dashboard_flags(arguments)),
        variables=(("ANCHOR_CA", ca_path),) if ca_path else (),
        warnings=background.warnings,
    )


def dashboard_plan(endpoints: tuple[str, ...], sources: Sources) -> RunDashboard:
    """Return a plan that has the endpoints and the values of ``DASHBOARD_OPTIONS``."""
    return RunDashboard(
        endpoints,
        theme=sources.get("theme"),
        ascii_only=sources.get("ascii", False),
        is_read_only=sources.get("read-only", False),
    )


def _without_dashboard_flags(arguments: Sequence[str]) -> list[str]:
    """Remove ``--tui``, the dashboard flags and their values from the arguments."""
    dashboard_flags = {option.flag: option for option in DASHBOARD_OPTIONS} | {
        option.flag: option for option in NODE_OPTIONS if option.name == "tui"
    }
    kept: list[str] = []
    is_value = False
    for argument in arguments:
        option = dashboard_flags.get(argument.partition("=")[0])
        if option is not None:
            is_value = "=" not in argument and not option.is_switch
        elif is_value:
            is_value = False
        else:
            kept.append(argument)
    return kept
