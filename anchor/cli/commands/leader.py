"""The ``leader`` and ``leader transfer`` subcommands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.cli.output import OK, table, write, write_json

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client


def leader(client: Client, plan: RunSubcommand) -> int:
    """Print the current leader."""
    return _show_leader(client.leader(), plan)


def transfer(client: Client, plan: RunSubcommand) -> int:
    """Transfer leadership and print the new leader."""
    return _show_leader(client.transfer_leadership(*plan.operands), plan)


def _show_leader(leader: Mapping[str, Any], plan: RunSubcommand) -> int:
    if plan.as_json:
        write_json(leader)
    else:
        row = (leader.get("leader_id"), leader.get("http_address"), leader.get("term"))
        write(table(("LEADER", "HTTP", "TERM"), [row]).encode())
    return OK
