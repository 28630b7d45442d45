"""The ``witness`` subcommands."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.cli.commands.cluster.members import MEMBERSHIP_TIMEOUT_MS
from anchor.cli.options import value_types
from anchor.cli.options.options import switch
from anchor.cli.parse.subcommands import CommandLine, Subcommand
from anchor.cli.remote.routes import fetch, reading
from anchor.cli.terminal.output import ERROR, NOT_FOUND, OK, print_ok, table, write, write_json
from anchor.conventions.quorum import WITNESS_ADVICE, WitnessStatus, parse_witness
from anchor.conventions.text import printable

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client
    from anchor.documents.status import Witness, WitnessViews

FORCE_SWITCH = switch(
    "force", "overwrite the record of another cluster, which then cannot fail over"
)


def status(client: Client, plan: RunSubcommand) -> int:
    """Print each member's view of the witness."""
    document: WitnessViews = fetch(client, "/witness")
    with reading("/witness"):
        views = {each["id"]: each["witness"] for each in document["members"] if each["witness"]}
        text = _describe(document, views) if views else "The cluster has no witness.\n"
        is_ok = all(view["state"] == "ok" and not view["degraded"] for view in views.values())
        is_ok &= not any(map(_slowness, views.values()))
        code = OK if is_ok and not document["missing"] else ERROR
    if plan.as_json:
        write_json(document)
    else:
        write(text.encode(errors="backslashreplace"))
    return code if views else NOT_FOUND


def _slowness(view: object) -> str:
    return (parse_witness(view) or WitnessStatus()).slowness


def _describe(document: WitnessViews, views: Mapping[str, Witness]) -> str:
    rows: list[tuple[object, ...]] = [
        (name, view["state"], view["version"], view["term"], view["location"])
        for name, view in views.items()
    ]
    rows += [(each["id"], f"no response: {each['detail']}") for each in document["missing"]]
    notes = []
    for name, view in views.items():
        if view["error"]:
            advice = WITNESS_ADVICE.get(view["state"])
            notes.append(f"{name}: {view['error']}" + (f"; {advice}" if advice else ""))
        elif slowness := _slowness(view):
            notes.append(f"{name}: {slowness}; move it to faster storage")
    for name, view in views.items():
        if view["degraded"]:
            notes.append(f"Degraded: writes are only on {' and '.join(view['holders'])}.")
        if view["waiting_for"]:
            notes.append(
                f"{name} lacks writes, and waits for {' or '.join(view['waiting_for'])}. Start "
                "that node. If its data is lost for good, see 'help witness'."
            )
        if view["id"] and not view["votes"]:
            notes.append("The witness has no vote, because the number of voters is odd.")
    headings = ("NODE", "STATE", "VERSION", "TERM", "LOCATION")
    return table(headings, rows) + "".join(f"{printable(note)}\n" for note in dict.fromkeys(notes))


def set_location(client: Client, plan: RunSubcommand) -> int:
    """Add or replace the witness."""
    request = {"location": plan.operands[0], "force": "--force" in plan.switches}
    client.administer("PUT", "/witness", request)
    return print_ok()


def remove(client: Client, _plan: RunSubcommand) -> int:
    """Remove the witness."""
    client.administer("DELETE", "/witness")
    return print_ok()


def reset(client: Client, plan: RunSubcommand) -> int:
    """Replace the witness's record with a new one."""
    client.administer("POST", "/witness/reset", {"force": "--force" in plan.switches})
    return print_ok()


def _check_location(line: CommandLine) -> Iterator[str]:
    try:
        for text in line.operands[:1]:
            value_types.absolute_witness_location(text)
    except ValueError as error:
        yield f"witness set: invalid location: {error}"


SUBCOMMANDS = {
    "witness status": Subcommand(
        status, (0, 0),
        "Needs no leader. Exits with 1 if a member is down, the witness fails or is too slow, or "
        "the cluster is degraded, and with 3 if there is no witness.",
        examples=("anchor.pyz witness status",), page="witness",
    ),
    "witness set": Subcommand(
        set_location, (1, 1),
        "LOCATION is the absolute path of a directory that all nodes share, s3://BUCKET/KEY, or "
        "https://HOST:PORT/KEY in another cluster. Every voter must be up, and tests the storage "
        "with its own credentials. Safe to retry.",
        examples=("anchor.pyz witness set /mnt/shared/witness",), page="reference-operations",
        switches=(FORCE_SWITCH,), check=_check_location,
        timeout_ms=MEMBERSHIP_TIMEOUT_MS, what_to_check="the witness",
    ),
    "witness reset": Subcommand(
        reset, (0, 0),
        "Use it when the record is missing, damaged, rolled back or another cluster's. Every voter "
        "must be up. Safe to retry.",
        examples=("anchor.pyz witness reset",), page="reference-operations",
        switches=(FORCE_SWITCH,), timeout_ms=MEMBERSHIP_TIMEOUT_MS, what_to_check="the witness",
    ),
    "witness remove": Subcommand(
        remove, (0, 0),
        "Fails unless a majority of the voters is up. Deletes the record, and cancels a pending "
        "witness. Afterwards the nodes ignore --witness. Safe to retry.",
        examples=("anchor.pyz witness remove",), page="reference-operations",
        timeout_ms=MEMBERSHIP_TIMEOUT_MS, what_to_check="the witness",
    ),
}  # fmt: skip
