"""The ``members``, ``member …``, ``leader`` and ``leader transfer`` subcommands."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from anchor.cli.commands.monitor.status import (
    PROBE_TIMEOUT_SECONDS,
    fetch_statuses,
    warn_about_witness,
)
from anchor.cli.options import value_types
from anchor.cli.options.options import switch
from anchor.cli.parse.subcommands import CommandLine, Subcommand
from anchor.cli.remote.routes import await_lookup, run_all
from anchor.cli.terminal.errors import fail, print_error
from anchor.cli.terminal.output import NO_LEADER, OK, Row, print_ok, table, write, write_json
from anchor.client import Client, ClientError, internal
from anchor.conventions.effects import Effect
from anchor.conventions.text import printable

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.documents.members import Leader, ListedMember, Members
    from anchor.documents.status import Status
    from anchor.documents.users import Caller

MEMBERSHIP_TIMEOUT_MS = 35_000
"""Exceeds the node's 30 s timeout for a membership change, so that its response arrives."""


def members(client: Client, plan: RunSubcommand) -> int:
    """Print one row per member, and one for the witness."""
    member_list = client.members()
    statuses = _statuses_of(client, member_list)
    versions = {member_id: status.get("version") for member_id, status in statuses.items()}
    if plan.as_json:
        write_json([_with_version(member, versions) for member in member_list])
        return _exit_code(member_list)
    rows: list[Row] = [
        (
            member.get("id"),
            member.get("role"),
            {True: "yes", False: "no"}.get(member.get("connected")),
            member.get("match_index"),
            member.get("lag"),
            member.get("address"),
            member.get("http_address"),
            versions.get(member.get("id")),
        )
        for member in member_list
    ]
    if witness := warn_about_witness("members", [*statuses.values()]):
        role = "witness" if witness.matters else "witness (no vote)"
        connected = "no" if witness.problem else "yes"
        rows.append((None, role, connected, None, None, witness.location, None, None))
    headings = ("ID", "ROLE", "CONNECTED", "MATCH", "LAG", "ADDRESS", "HTTP", "VERSION")
    known = [i for i in range(len(headings)) if any(row[i] is not None for row in rows)]
    write(table([headings[i] for i in known], [[row[i] for i in known] for row in rows]).encode())
    return _exit_code(member_list)


def _with_version(member: ListedMember, versions: Mapping[str, str]) -> Mapping[str, object]:
    return {**member, "version": versions[member["id"]]} if member.get("id") in versions else member


def _statuses_of(client: Client, members: Sequence[ListedMember]) -> dict[str, Status]:
    """Return the status of each member that is reachable from here, by its ID."""
    with suppress(ClientError):
        if not internal.may_see_state(client, PROBE_TIMEOUT_SECONDS):
            return {}
    statuses = {}
    by_endpoint = {str(each["http_address"]): each for each in members if each.get("http_address")}
    run_all(partial(await_lookup, client, endpoint) for endpoint in by_endpoint)
    for endpoint, status in fetch_statuses(client, PROBE_TIMEOUT_SECONDS, by_endpoint).items():
        if isinstance(status, dict) and status.get("node_id") == by_endpoint[endpoint].get("id"):
            statuses[status.get("node_id")] = status
    return statuses


def _exit_code(members: Sequence[ListedMember]) -> int:
    """Return the exit code, and warn if the list does not come from a leader."""
    if any(member.get("role") == "leader" for member in members):
        return OK
    return fail("members", "no leader: this is one node's last known member list", NO_LEADER)


def add(client: Client, plan: RunSubcommand) -> int:
    """Add a node to the cluster."""
    client.join(plan.operands[0], plan.operands[1], voter="--learner" not in plan.switches)
    return print_ok()


def remove(client: Client, plan: RunSubcommand) -> int:
    """Remove a member from the cluster."""
    member_id, known = plan.operands[0], _known_ids(client)
    is_unknown = known and member_id not in known and member_id not in _vacancies(client)
    uses_tls = _uses_tls(client)  # before the endpoint may be removed
    client.remove(member_id)
    write(b"OK\n")
    if uses_tls:
        print_error(
            f"{member_id} now needs 'member add' to join, if it has a certificate of its own from "
            "'secure'"
        )
    if uses_tls and not is_unknown:
        print_error(
            f"warning: the certificate of {member_id} stays valid; erase its key, or rotate the CA "
            "if others may have that key (anchor.pyz help reference-security)"
        )
    if is_unknown:  # still exits with 0, so that scripts can retry
        effect = Effect.NONE.phrase("removed")
        reason = f"no such member, so {effect}; the members are {', '.join(sorted(known))}"
        return fail(f"member remove {member_id}", reason, OK)
    return OK


def _uses_tls(client: Client) -> bool:
    """Return whether the nodes have certificates. If they are slow to say, the endpoints decide."""
    try:
        caller: Caller = client.administer("GET", "/whoami", timeout=PROBE_TIMEOUT_SECONDS)
        return bool(caller.get("secure"))
    except ClientError:
        return any(each.startswith("https://") for each in client.endpoints)


def _known_ids(client: Client) -> set[str]:
    """Return the member IDs, or an empty set if they cannot be fetched quickly."""
    await_lookup(client, *client.endpoints)
    try:
        return {str(member["id"]) for member in client.members(timeout=PROBE_TIMEOUT_SECONDS)}
    except ClientError:
        return set()


def _vacancies(client: Client) -> list[str]:
    """Return the automatically removed voters, or none if they cannot be fetched quickly."""
    try:
        view: Members = client.administer("GET", "/members", timeout=PROBE_TIMEOUT_SECONDS)
    except ClientError:
        return []
    return list(view.get("vacancies", ()))


def promote(client: Client, plan: RunSubcommand) -> int:
    """Promote a learner to voter."""
    client.promote(plan.operands[0])
    return print_ok()


def leader(client: Client, plan: RunSubcommand) -> int:
    """Print the current leader."""
    return _show_leader(client.leader(), plan)


def transfer(client: Client, plan: RunSubcommand) -> int:
    """Transfer leadership and print the new leader."""
    return _show_leader(client.transfer_leadership(*plan.operands), plan)


def _show_leader(leader: Leader, plan: RunSubcommand) -> int:
    if plan.as_json:
        write_json(leader)
    else:
        row = (leader.get("leader_id"), leader.get("http_address"), leader.get("term"))
        write(table(("LEADER", "HTTP", "TERM"), [row]).encode())
    return OK


def _check_member(line: CommandLine) -> Iterator[str]:
    """Check a node's ID, and for ``member add`` its address."""
    checks = [value_types.node_id]
    if line.subcommand == "member add":
        checks.append(value_types.address)
    for text, check in zip(line.operands, checks, strict=False):
        try:
            check(text)
        except ValueError as error:
            yield f"{line.subcommand}: {printable(text, 80)}: {error}"


SUBCOMMANDS = {
    "members": Subcommand(
        members, (0, 0),
        "If there is no leader, prints one node's last known list and exits with 5.",
        examples=("anchor.pyz members",), page="reference-monitoring",
    ),
    "member add": Subcommand(
        add, (2, 2),
        "The node must already run with --id ID at the peer address ADDR (HOST:PORT), and have no "
        "data of another cluster. Returns once it has caught up and is a voter. With --learner it "
        "replicates all data but does not vote. Safe to retry.",
        examples=("anchor.pyz member add node4 host4:7001",), page="membership",
        switches=(switch("learner", "add it as a non-voting member"),),
        check=_check_member, timeout_ms=MEMBERSHIP_TIMEOUT_MS,
    ),
    "member remove": Subcommand(
        remove, (1, 1),
        "Fails if too few of the remaining voters are reachable. Removing a node that is no "
        "longer a member is not an error. With TLS, that ID then needs 'member add' to join, "
        "if it has a certificate of its own from 'secure'.",
        examples=("anchor.pyz member remove node4",), page="membership",
        check=_check_member, timeout_ms=MEMBERSHIP_TIMEOUT_MS,
    ),
    "member promote": Subcommand(
        promote, (1, 1),
        "Returns once the learner has caught up and is a voter. Exits with 3 if there is no such "
        "member.",
        examples=("anchor.pyz member promote node4",), page="reference-operations",
        check=_check_member, timeout_ms=MEMBERSHIP_TIMEOUT_MS,
    ),
    "leader": Subcommand(
        leader, (0, 0),
        "'leader transfer' changes the leader.",
        examples=("anchor.pyz leader",), page="membership",
    ),
    "leader transfer": Subcommand(
        transfer, (0, 1),
        "Without ID, prefers a voter that is not short of disk space, then one that has all "
        "committed entries, and then the nearest. Returns once that node is the leader.",
        examples=("anchor.pyz leader transfer node2",), page="membership",
        check=_check_member,
    ),
}  # fmt: skip
