"""The ``services`` subcommand. It reads the keys, so that it can report malformed values."""

from __future__ import annotations

import contextlib
import os
import shlex
import sys
from collections import Counter, defaultdict
from datetime import UTC, datetime
from functools import cache
from typing import TYPE_CHECKING

from anchor.agent.discovery.maintenance import InstanceControl, StateError
from anchor.agent.discovery.replaced import mark_replaced
from anchor.cli.options.options import OWN, Option, switch
from anchor.cli.parse.subcommands import Subcommand
from anchor.cli.remote.history import note_restriction
from anchor.cli.terminal.errors import fail, print_note, warn_of_skipped
from anchor.cli.terminal.output import ERROR, NOT_FOUND, OK, Row, print_ok, table, write, write_json
from anchor.client import ClientError, Refused
from anchor.client.partial_listing import readable_values
from anchor.conventions import instances
from anchor.conventions.instance_states import (
    HEALTHY,
    LOST,
    PROBLEMS,
    InstanceState,
    instance_key,
    state_prefix,
    states_of,
    verdict_of,
)
from anchor.conventions.text import printable
from anchor.conventions.units import format_short_duration

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.cli.parse.subcommands import CommandLine
    from anchor.client import Client

_MAX_HISTORY_CHANGES = 2000
_ACTIONS = "--maintenance REASON, --resume or --forget"


def run(client: Client, plan: RunSubcommand) -> int:
    """Print the instances of one service or of all, or change the state of one instance."""
    root = instances.service_prefix(plan.options.get("prefix", instances.PREFIX))
    prefix = instances.service_prefix(root, *plan.operands[:1])
    raw_root, raw_prefix = os.fsencode(root), os.fsencode(prefix)
    note_once = cache(note_restriction)
    keys, revision = readable_values(client, raw_prefix, plan.consistency, note_once)
    has_all = "--all" in plan.switches or (sys.stdout.isatty() and not plan.as_json)
    is_change = len(plan.operands) == 2
    states = state_prefix(raw_prefix)
    try:
        keys |= readable_values(client, states, plan.consistency, note_once, revision)[0]
    except Refused as error:
        if error.code != "forbidden" or is_change or "--all" in plan.switches:
            raise
        if has_all:
            needed = os.fsdecode(states)
            print_note(f"only healthy instances are shown, because you may not read '{needed}'")
    found = states_of(keys, raw_root)
    if is_change:
        return _change(client, plan, raw_root, found)
    _warn_of_malformed(keys, raw_root)
    if not found and not plan.as_json:
        example = f"register {shlex.join(plan.operands) or 'NAME'} HOST:PORT"
        example += f" --prefix {shlex.quote(root)}" * (root != instances.PREFIX)
        print_note(
            printable(f"no instances are registered below '{prefix}'; add one with: {example}")
        )
    elif has_all:
        if any(each.state == LOST and not each.since for each in found):
            left_at = _removal_times(client, plan, raw_prefix)
            found = states_of(keys, raw_root, left_at | _removal_times(client, plan, states))
        _print_all(plan, mark_replaced(client, raw_prefix, plan.consistency, found))
    else:
        if not plan.as_json:
            found = mark_replaced(client, raw_prefix, plan.consistency, found)
        _print_healthy(plan, found)
    return OK


def _warn_of_malformed(keys: dict[bytes, bytes], root: bytes) -> None:
    skipped = {}
    for key, value in keys.items():
        if instance_key(key) is None:
            try:
                instances.parse(key, value, root)
            except ValueError as error:
                skipped[key] = str(error)
    warn_of_skipped(skipped)


def _removal_times(client: Client, plan: RunSubcommand, prefix: bytes) -> dict[bytes, datetime]:
    """Return when keys were last removed, as far as the recent history tells."""
    with contextlib.suppress(ClientError):
        changes = client.log(
            prefix, limit=_MAX_HISTORY_CHANGES, readable=True, consistency=plan.consistency
        )
        return {each.key: each.time for each in changes if each.time and each.type != "put"}
    return {}


def _change(client: Client, plan: RunSubcommand, root: bytes, found: list[InstanceState]) -> int:
    service, name = plan.operands
    subject = f"services {service} {name}"
    keys = [each.key for each in found if name in {each.instance.address, each.instance.id}]
    if not keys:
        return fail(subject, "no such instance; --all lists the addresses", NOT_FOUND)
    if len(keys) > 1:
        return fail(subject, "several instances have this address; give the ID instead", ERROR)
    try:
        control = InstanceControl(client, root, keys[0])
        if "--forget" in plan.switches:
            control.forget()
        elif "--resume" in plan.switches:
            control.end_maintenance()
        else:
            control.start_maintenance(plan.options["maintenance"])
    except StateError as error:
        return fail(subject, str(error), ERROR)
    return print_ok()


def _print_all(plan: RunSubcommand, found: list[InstanceState]) -> None:
    if plan.as_json:
        write_json({"instances": [each.fields() for each in found]})
    else:
        headings = "SERVICE", "ADDRESS", "STATE", "FOR", "METADATA", "REASON"
        write(os.fsencode(table(headings, [*map(_state_row, found)])))
        counts: dict[str, Counter[str]] = defaultdict(Counter)
        for each in found:
            counts[each.instance.service][each.state] += 1
        for name, states in counts.items():
            if (verdict := verdict_of(states)) in PROBLEMS:
                print_note(f"the service {name} is {verdict}")


def _print_healthy(plan: RunSubcommand, found: list[InstanceState]) -> None:
    """Print the output on which scripts rely: every listed address can be used."""
    healthy = [each.instance for each in found if each.state == HEALTHY]
    if plan.as_json:
        write_json({"instances": [*map(_fields, healthy)]})
        return
    if healthy:
        write(os.fsencode(table(("SERVICE", "ADDRESS", "AGE", "METADATA"), [*map(_row, healthy)])))
    if others := Counter(each.state for each in found if each.state != HEALTHY):
        counts = ", ".join(f"{state}: {count}" for state, count in sorted(others.items()))
        print_note(f"some instances are not healthy ({counts}); --all shows them")


def _fields(instance: instances.Instance) -> dict[str, object]:
    return instance.fields() | {"since": instance.since and instances.format_time(instance.since)}


def _row(instance: instances.Instance) -> Row:
    return instance.service, instance.address, _age(instance.since), _meta(instance)


def _state_row(found: InstanceState) -> Row:
    instance, age = found.instance, _age(found.since)
    return instance.service, instance.address, found.state, age, _meta(instance), found.output


def _age(since: datetime | None) -> str:
    return format_short_duration((datetime.now(UTC) - since).total_seconds()) if since else ""


def _meta(instance: instances.Instance) -> str:
    return ", ".join(f"{name}={text}" for name, text in instance.meta.items())


def _reason(text: str) -> str:
    if not text.strip() or not text.isprintable():
        raise ValueError("must be one line that says why, such as 'new disk'")
    return text


def _check_usage(line: CommandLine) -> Iterator[str]:
    switches = line.flags.switches
    actions = len(switches & {"--resume", "--forget"}) + ("maintenance" in line.flags.options)
    if actions != int(len(line.operands) == 2) and not line.problems:
        yield f"services: to change an instance, give NAME, ADDRESS and one of {_ACTIONS}"
    if actions and switches & {"--all", "--json"}:
        yield f"services: --all and --json cannot be combined with {_ACTIONS}"
    for name in line.operands[:1]:
        try:
            instances.checked_name(name)
        except ValueError as error:
            yield f"services: {printable(str(error), 400)}"


SUBCOMMANDS = {
    "services": Subcommand(
        run, (0, 2),
        "On a terminal, or with --all, shows each instance as healthy, starting, failing, lost, "
        "replaced or in maintenance, for how long, and why. Otherwise, and with --json, it lists "
        "only healthy instances. A lost instance has crashed, could not start or cannot reach the "
        "cluster, and is forgotten after 18 to 24 hours. "
        "Maintenance lasts until --resume, also across restarts. "
        "A malformed value is skipped with a warning.",
        examples=(
            "anchor.pyz services",
            "anchor.pyz services web 10.0.0.7:8080 --maintenance 'new disk'",
        ),
        page="discovery",
        options=(
            Option("prefix", "PREFIX", str, OWN,
                   f"the root of the services' keys (default: {instances.PREFIX})"),
            Option("maintenance", "REASON", _reason, OWN,
                   "take the instance at ADDRESS out, without stopping it"),
        ),
        switches=(
            switch("resume", "end the maintenance of the instance at ADDRESS"),
            switch("forget", "forget the lost instance at ADDRESS"),
            switch("all", "also list the instances that are not healthy"),
        ),
        check=_check_usage, is_read=True, what_to_check="services --all",
    ),
}  # fmt: skip
