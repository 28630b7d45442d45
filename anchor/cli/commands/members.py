"""The ``members`` subcommand, and ``member add``, ``remove`` and ``promote``."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.cli.commands.status import PROBE_TIMEOUT_SECONDS, fetch_statuses, warn_about_witness
from anchor.cli.errors import fail
from anchor.cli.output import NO_LEADER, OK, print_ok, table, write, write_json
from anchor.client import Client, ClientError

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from anchor.cli.parse.actions import RunSubcommand


def members(client: Client, plan: RunSubcommand) -> int:
    """Print one row per member, and one for the witness."""
    member_list = client.members()
    statuses = _add_versions(client, member_list)
    if plan.as_json:
        write_json(member_list)
        return _exit_code(member_list)
    rows = [
        (
            member.get("id"),
            member.get("role"),
            {True: "yes", False: "no"}.get(member.get("connected")),  # type: ignore[arg-type]
            member.get("match_index"),
            member.get("lag"),
            member.get("address"),
            member.get("http_address"),
            member.get("version"),
        )
        for member in member_list
    ]
    if witness := warn_about_witness("members", statuses):
        role = "witness" if witness.matters else "witness (no vote)"
        connected = "no" if witness.problem else "yes"
        rows.append((None, role, connected, None, None, witness.location, None, None))
    headings = ("ID", "ROLE", "CONNECTED", "MATCH", "LAG", "ADDRESS", "HTTP", "VERSION")
    known = [i for i in range(len(headings)) if any(row[i] is not None for row in rows)]
    write(table([headings[i] for i in known], [[row[i] for i in known] for row in rows]).encode())
    return _exit_code(member_list)


def _add_versions(client: Client, members: Sequence[dict[str, Any]]) -> list[dict[str, Any]]:
    """Add the version of each member that is reachable from here, and return their statuses."""
    statuses = []
    by_endpoint = {str(each["http_address"]): each for each in members if each.get("http_address")}
    for endpoint, status in fetch_statuses(client, PROBE_TIMEOUT_SECONDS, by_endpoint).items():
        if isinstance(status, dict) and status.get("node_id") == by_endpoint[endpoint].get("id"):
            by_endpoint[endpoint]["version"] = status.get("version")
            statuses.append(status)
    return statuses


def _exit_code(members: Sequence[Mapping[str, Any]]) -> int:
    """Return the exit code, and warn if the list does not come from a leader."""
    if any(member.get("role") == "leader" for member in members):
        return OK
    return fail("members", "no leader: this is one node's last known member list", NO_LEADER)


def add(client: Client, plan: RunSubcommand) -> int:
    """Add a node to the cluster."""
    client.join(plan.operands[0], plan.operands[1], voter=not plan.as_learner)
    return print_ok()


def remove(client: Client, plan: RunSubcommand) -> int:
    """Remove a member from the cluster."""
    member_id, known = plan.operands[0], _known_ids(client)
    client.remove(member_id)
    write(b"OK\n")
    if known and member_id not in known:  # still exits with 0, so that scripts can retry
        reason = f"no such member; the members are {', '.join(sorted(known))}"
        return fail(f"member remove {member_id}", reason, OK)
    return OK


def _known_ids(client: Client) -> set[str]:
    """Return the member IDs, or an empty set if they cannot be fetched quickly."""
    try:
        return {str(member["id"]) for member in client.members(timeout=PROBE_TIMEOUT_SECONDS)}
    except ClientError:
        return set()


def promote(client: Client, plan: RunSubcommand) -> int:
    """Promote a learner to voter."""
    client.promote(plan.operands[0])
    return print_ok()
