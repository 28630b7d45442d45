"""The options that ``export``, ``sync`` and ``exec`` share, and the objects that they select."""

from __future__ import annotations

import hashlib
import os
import socket
from shlex import quote
from typing import TYPE_CHECKING

from anchor.agent.delivery.rollout.fleet import Fleet
from anchor.agent.delivery.rollout.host import Rollout
from anchor.agent.delivery.single_key import SINGLE_KEY_SUFFIX
from anchor.agent.delivery.survivor import RevisionRecord, Survivor
from anchor.cli.options import value_types
from anchor.cli.options.options import OWN, Option, switch
from anchor.client import internal
from anchor.conventions import rollouts
from anchor.conventions.defaults import MAX_LOCK_HOLDERS
from anchor.conventions.text import printable
from anchor.formats.keys import USE_RAW
from anchor.formats.writers import FORMATS, VARIABLE_FORMATS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from pathlib import Path

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.cli.parse.subcommands import CommandLine
    from anchor.client import Client


class OutputFormat(value_types.OneOf):
    """Parses ``--format``, with advice for INI, which only ``import`` supports."""

    def __call__(self, text: str) -> str:
        """Return the format in lower case."""
        if text.lower().startswith("ini"):
            raise ValueError(f"INI cannot be written; {USE_RAW}")
        return super().__call__(text)


RAW = "raw"  # the format of sync whose operand is one key

FORMAT_OPTION = Option(
    "format", "FORMAT", OutputFormat(*FORMATS), OWN,
    f"one of {', '.join(FORMATS)}, with names relative to the prefix",
)  # fmt: skip
TYPED_SWITCH = switch(
    "typed",
    "read values as JSON where they are valid, as import --typed stores them: json, yaml and toml "
    "keep the types, and all other output gets strings without quotes and null as empty text",
)
KEEP_CASE_SWITCH = switch(
    "keep-case", "do not convert the names of variables to upper case, as for http_proxy"
)
DEBOUNCE_OPTION = Option(
    "debounce", "TIME", value_types.milliseconds(0, 3_600_000, default_unit_ms=1000), OWN,
    "wait until the keys have not changed for this long before delivering them (default 100ms); "
    "if they keep changing, wait at most 20 times as long",
)  # fmt: skip
ROLLOUT_OPTIONS = (
    Option("rollout", "NAME", str, OWN,
           "take turns with the other hosts of this rollout, and skip a change that failed on one; "
           "needs read and write access to NAME/"),
    Option("parallel", "N", value_types.integer(1, MAX_LOCK_HOLDERS), OWN,
           "how many hosts of the rollout may apply a change at once (default 1)"),
)  # fmt: skip


def check_prefixes(label: str, *prefixes: str) -> Iterator[str]:
    """Yield a usage error for each prefix that would also match the keys of its neighbors."""
    for shown in (printable(prefix, 80) for prefix in prefixes if prefix[-1:].isalnum()):
        reason = f"names are relative to the prefix, which would also match {shown}2/x"
        yield f"{label}: {reason}; write {label} {quote(f'{shown}/')}"


def check_operands(line: CommandLine, advice: str = "") -> Iterator[str]:
    """Like ``check_prefixes``, for operands that may include a command whose ``--`` is missing."""
    yield from (each + advice for each in check_prefixes(line.subcommand, *line.operands[:1]))
    if word := next((each for each in line.operands[1:] if each[-1:].isalnum()), None):
        yield (
            f"{line.subcommand}: if '{printable(word, 80)}' starts the command, put -- before it; "
            "if it is a prefix, end it with /"
        )


def check_keep_case(line: CommandLine, kind: object) -> Iterator[str]:
    """Yield a usage error if ``--keep-case`` comes with a format that has no variables."""
    if KEEP_CASE_SWITCH.flag in line.flags.switches and kind not in VARIABLE_FORMATS:
        yield (
            "--keep-case: requires --format env or docker-env; all other output keeps the case "
            "anyway"
        )


def check_rollout(line: CommandLine, kind: object = None) -> Iterator[str]:
    """Yield the usage errors of ``ROLLOUT_OPTIONS``. The operands must be the prefixes."""
    given = line.flags.options
    if "rollout" not in given:
        if "parallel" in given:
            yield "--parallel: needs --rollout NAME"
        return
    root = rollouts.root_of(str(given["rollout"].value or ""))
    if root == b"/":
        yield "--rollout: the name is empty"
        return
    own = [root + part for part in rollouts.PARTS]
    for operand, prefix in zip(line.operands, prefixes_of(line.operands, kind), strict=True):
        if any(each.startswith(prefix) or prefix.startswith(each) for each in own):
            yield (
                f"--rollout: its keys below {os.fsdecode(root)!r} would be delivered with the "
                f"prefix {operand!r}; choose a name outside the prefixes"
            )


def prefixes_of(operands: Sequence[str], kind: object) -> list[bytes]:
    """Return what the operands select in a format. See :mod:`anchor.agent.delivery.single_key`."""
    return [os.fsencode(each) + (SINGLE_KEY_SUFFIX if kind == RAW else b"") for each in operands]


def rollout_of(client: Client, plan: RunSubcommand) -> Rollout | None:
    """Return this process's part in the rollout that a ``sync`` or ``exec`` names, if any."""
    if "rollout" not in plan.options:
        return None
    validation = ["--validate"] if "--validate" in plan.switches else []
    steps = plan.command, plan.options.get("check"), *validation
    setup = hashlib.sha256(ascii(steps).encode()).hexdigest()
    return Rollout(_fleet_of(client, plan), setup, starts_without_turn=plan.subcommand == "exec")


def reader_of(client: Client, plan: RunSubcommand) -> Client:
    """Return the client that reads the keys from a quorum. A rollout's reads stay linearizable."""
    return internal.with_consistency(client, "lease") if plan.consistency == "lease" else client


def survivor_of(
    client: Client,
    plan: RunSubcommand,
    warn: Callable[[str], object],
    path: Path | None = None,
    *,
    has_content: bool = False,
) -> Survivor | None:
    """Return the reader for ``--consistency stale``. ``path`` is the destination or the cache.

    Removes a record of the revision that this run would not keep up to date.
    """
    prefixes = prefixes_of(plan.operands, plan.options.get("format"))
    is_stale, has_rollout = plan.consistency == "stale", "rollout" in plan.options
    record = RevisionRecord(path, prefixes) if path else None
    if record and (has_rollout or not is_stale):
        record.remove()
        record = None
    if not is_stale:
        return None
    return Survivor(
        client=client, prefixes=prefixes, warn=warn, record=record, has_content=has_content,
        min_healthy=plan.options.get("min-healthy"),
        fleet=_fleet_of(internal.with_consistency(client, "stale"), plan) if has_rollout else None,
    )  # fmt: skip


def _fleet_of(client: Client, plan: RunSubcommand) -> Fleet:
    if plan.subcommand == "exec":
        digest = hashlib.sha256(ascii((plan.operands, plan.command)).encode()).hexdigest()
        place = f"{os.path.basename(plan.command[0])}-{digest[:6]}"  # noqa: PTH119 - not a path yet
    else:
        place = os.path.abspath(plan.options["to"])  # noqa: PTH100 - a link's target may change
    root, host = rollouts.root_of(plan.options["rollout"]), f"{socket.gethostname()}:{place}"
    prefixes = prefixes_of(plan.operands, plan.options.get("format"))
    kind = plan.subcommand + os.path.basename(plan.options.get("template", ""))  # noqa: PTH119 - may be text
    limit, share = plan.options.get("parallel", 1), plan.options.get("min-healthy")
    return Fleet(client, root, host, limit, prefixes, kind=kind, min_healthy=share)
