"""The ``services`` subcommand. It reads the keys, so that it can report malformed values."""

from __future__ import annotations

import os
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from anchor.cli.options.options import OWN, Option
from anchor.cli.parse.subcommands import Subcommand
from anchor.cli.remote.history import list_pages
from anchor.cli.remote.routes import reading
from anchor.cli.terminal.errors import print_note, warn_of_skipped
from anchor.cli.terminal.output import OK, Row, table, write, write_json
from anchor.client.entries import bytes_of
from anchor.conventions import instances
from anchor.conventions.text import printable
from anchor.conventions.units import format_short_duration

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.cli.parse.subcommands import CommandLine
    from anchor.client import Client


def run(client: Client, plan: RunSubcommand) -> int:
    """Print the instances of one service, or of all."""
    root = instances.service_prefix(plan.options.get("prefix", instances.PREFIX))
    prefix = instances.service_prefix(root, *plan.operands)
    found, skipped = [], {}
    for page in list_pages(client, "/kv", os.fsencode(prefix), plan.consistency, values=b"true"):
        with reading("/kv"):
            for entry in page["entries"]:
                key = bytes_of(entry["key"], entry["key_encoding"])
                value = bytes_of(entry["value"], entry["encoding"])
                try:
                    found.append(instances.parse(key, value, os.fsencode(root)))
                except ValueError as error:
                    skipped[key] = str(error)
    warn_of_skipped(skipped)
    found.sort(key=lambda each: (each.service, each.id))
    if plan.as_json:
        write_json({"instances": [*map(_fields, found)]})
    elif found:
        write(os.fsencode(table(("SERVICE", "ADDRESS", "AGE", "METADATA"), [*map(_row, found)])))
    else:
        example = f"register {''.join(plan.operands) or 'NAME'} HOST:PORT"
        example += f" --prefix {root or repr(root)}" * (root != instances.PREFIX)
        print_note(
            printable(f"no instances are registered below '{prefix}'; add one with: {example}")
        )
    return OK


def _fields(instance: instances.Instance) -> dict[str, object]:
    return instance.fields() | {"since": instance.since and instances.format_time(instance.since)}


def _row(instance: instances.Instance) -> Row:
    since = instance.since
    age = since and format_short_duration((datetime.now(UTC) - since).total_seconds())
    meta = ", ".join(f"{name}={text}" for name, text in instance.meta.items())
    return instance.service, instance.address, age, meta


def _check_usage(line: CommandLine) -> Iterator[str]:
    for name in line.operands[:1]:
        try:
            instances.checked_name(name)
        except ValueError as error:
            yield f"services: {printable(str(error), 400)}"


SUBCOMMANDS = {
    "services": Subcommand(
        run, (0, 1),
        "Prints a line for each instance that you may read, with its address, the time since it "
        "was registered, and its metadata. An instance is listed only while it is healthy; "
        "'log services/' shows why others have left. A malformed value is skipped with a warning.",
        options=(
            Option("prefix", "PREFIX", str, OWN,
                   f"the root of the services' keys (default: {instances.PREFIX})"),
        ),
        check=_check_usage, is_read=True,
    ),
}  # fmt: skip
