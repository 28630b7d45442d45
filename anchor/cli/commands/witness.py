"""The ``witness`` subcommands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.cli.config.value_types import printable
from anchor.cli.diagnostics.routes import fetch, reading
from anchor.cli.output import ERROR, NOT_FOUND, OK, print_ok, table, write, write_json
from anchor.system.quorum import WITNESS_ADVICE, WitnessStatus, parse_witness

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client


def status(client: Client, plan: RunSubcommand) -> int:
    """Print each member's view of the witness."""
    document = fetch(client, "/witness")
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


def _describe(document: Mapping[str, Any], views: Mapping[str, Any]) -> str:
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
    client.administer("PUT", "/witness", {"location": plan.operands[0], "force": plan.is_forced})
    return print_ok()


def remove(client: Client, _plan: RunSubcommand) -> int:
    """Remove the witness."""
    client.administer("DELETE", "/witness")
    return print_ok()


def reset(client: Client, plan: RunSubcommand) -> int:
    """Replace the witness's record with a new one."""
    client.administer("POST", "/witness/reset", {"force": plan.is_forced})
    return print_ok()
