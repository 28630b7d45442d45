"""The ``recover`` subcommand: shows a stopped node's state and forces a new membership.

:mod:`anchor.backup.recovery` explains what it changes on disk and why that is safe.
"""

from __future__ import annotations

import json
import os
import sys
import textwrap
import uuid
from dataclasses import dataclass, replace
from types import MappingProxyType
from typing import TYPE_CHECKING, override

from anchor.cli.commands.backups.recover_entry import EntryReport
from anchor.cli.commands.backups.snapshot import RESTORE_OPTIONS, SKIP_HASH_SWITCH
from anchor.cli.options import value_types
from anchor.cli.options.loader import read_environment, read_file, unknown_variables
from anchor.cli.options.options import (
    JSON_SWITCH,
    NODE_OPTIONS,
    OWN,
    SETTINGS_FILE,
    YES_SWITCH,
    Option,
    node_option,
    switch,
)
from anchor.cli.parse.actions import LocalPlan, Plan
from anchor.cli.parse.sources import Sources
from anchor.cli.parse.subcommands import CommandLine, LocalSubcommand, Syntax, inapplicable
from anchor.cli.terminal.errors import fail, print_note
from anchor.cli.terminal.output import ERROR, OK, USAGE, table
from anchor.cli.usage.help import WIDTH, Help
from anchor.conventions.effects import Effect
from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.conventions.text import printable
from anchor.security.witness_location import WitnessCredentials
from anchor.settings import Settings

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from anchor.backup.recovery import Survivor
    from anchor.cli.commands.backups.recover_witness import WitnessReport

# A flag only: an environment variable must not trigger a recovery.
MEMBERS_OPTION = Option(
    "members", "ID=HOST:PORT,...", value_types.members, OWN,
    "the new set of voters, including this node; usually only this node", "list",
)  # fmt: skip
_DISCARD_OPTION = Option(
    "discard-from", "INDEX", value_types.log_index, OWN,
    "discard this entry, which cannot be applied, and all later ones",
)  # fmt: skip
_SHOW_SWITCH = switch("show", "show the node's state without changing anything")
_NO_FENCE_SWITCH = switch("no-fence", "leave the witness to the old cluster")

# These find the data, and the credentials for its witness.
_NODE_OPTIONS = tuple(
    option for option in NODE_OPTIONS if option.name == "dir" or option.name.startswith("witness")
)


@dataclass(frozen=True, slots=True)
class RunRecover(LocalPlan):
    """Force a new membership on a stopped node's data directory, or only ``show`` its state."""

    directory: Path
    members: Mapping[str, str]
    witness_credentials: WitnessCredentials
    show: bool = False
    as_json: bool = False
    confirmed: bool = False
    may_fence: bool = True
    discard_from: int = 0

    @override
    def runs_long(self) -> bool:
        return True


def run(plan: RunRecover) -> int:
    """Run the subcommand and return the exit code."""
    from anchor.cli.serve import preflight, service_user  # noqa: PLC0415 - slow to import

    preflight.check_blake2()  # or an intact entry would seem to fail
    with service_user.for_data(plan.directory) as is_service:
        if is_service and plan.witness_credentials == WitnessCredentials():
            installed = Sources(read_file(SETTINGS_FILE, NODE_OPTIONS, [], set()) or {})
            plan = replace(plan, witness_credentials=_witness_credentials(installed))
        exit_code = _recover(plan)
    if is_service and exit_code == OK and not plan.show:
        print(service_user.START_HINT, flush=True)
    return exit_code


def _recover(plan: RunRecover) -> int:
    from anchor.backup import recovery  # noqa: PLC0415 - loads RocksDB
    from anchor.cli.commands.backups.recover_witness import WitnessReport  # noqa: PLC0415 - the same
    from anchor.storage import StorageError  # noqa: PLC0415 - the same

    os.umask(0o077)
    try:
        state = recovery.examine(plan.directory)
        witness = WitnessReport.read(state, plan.witness_credentials)
        if plan.show:
            _show(state, witness, as_json=plan.as_json)
            return OK
        if errors := recovery.validate_members(state, plan.members):
            for message in errors:
                fail("recover", f"--members: {message}", USAGE)
            return USAGE
        revision, entry = _rehearse(state)
        description = _describe(state, revision, witness, entry)
        if entry is not None and not plan.discard_from:
            print(description, _offer(entry), sep="\n\n", flush=True)
        recovery.check_discard(state, entry.failed if entry else None, plan.discard_from)
        if not plan.confirmed and not sys.stdin.isatty():
            return fail(
                "recover", "cannot ask for confirmation without a terminal; pass --yes", USAGE
            )
        warning = _warning(state, witness, entry, plan)
        print(description, warning, sep="\n\n", flush=True)
        if not plan.confirmed and not _is_confirmed(state):
            return fail("recover", Effect.NONE.explain("not confirmed", "changed"), ERROR)
        if witness is not None and plan.may_fence:
            witness.fence()  # first, because the recovered directory no longer knows the witness
        recovered = recovery.recover(state, plan.members, uuid.uuid4().hex, plan.discard_from)
    except StorageError as error:
        return fail("recover", str(error), ERROR)
    print("\n" + _next_steps(recovered), flush=True)
    return OK


def _rehearse(state: Survivor) -> tuple[int, EntryReport | None]:
    """Return the last revision that a recovery would keep, and the entry that fails, if any."""
    from anchor.backup import recovery  # noqa: PLC0415 - loads RocksDB

    inherited, failed, losses = recovery.rehearse(state)
    return inherited.revision, None if failed is None else EntryReport(state, failed, losses)


def _show(state: Survivor, witness: WitnessReport | None, *, as_json: bool) -> None:
    from anchor.storage import StorageError  # noqa: PLC0415 - loads RocksDB

    revision, entry = None, None
    try:
        if state.configuration.protocol_version > NEWEST_PROTOCOL:
            print_note("the log was not checked: it needs a newer version of anchor")
        else:
            revision, entry = _rehearse(state)
    except StorageError as error:  # The operator still has to compare the survivors.
        print_note(f"the log was not checked: {error}")
    print((_as_json if as_json else _describe)(state, revision, witness, entry), flush=True)
    if entry is not None and not as_json:
        print(f"\n{_offer(entry)}", flush=True)


def _offer(entry: EntryReport) -> str:
    text = f"Otherwise stop all members, and discard the log from there on one. {entry.warning()}"
    return f"{_wrap(text)}\n\n  {entry.command()}"


def _is_confirmed(state: Survivor) -> bool:
    node_id = state.identity.node_id
    try:
        return input(f"\nType {node_id} to confirm: ").strip() == node_id
    except EOFError:
        return False


def _as_json(
    state: Survivor, revision: int | None, witness: WitnessReport | None, entry: EntryReport | None
) -> str:
    configuration = state.configuration
    fields: dict[str, object] = {
        "directory": str(state.path),
        "node_id": state.identity.node_id,
        "cluster_id": state.identity.cluster_id,
        "term": state.term,
        "last_log_term": state.last_term,
        "last_log_index": state.last_index,
        "revision": revision,
        "first_log_index": state.first_index,
        "applied_index": state.applied_index,
        "configuration_index": state.configuration_index,
        "members": [
            {"id": member.id, "address": member.address, "role": _role(state, member.id)}
            for _, member in sorted(configuration.members.items())
        ],
    }
    if witness is not None:
        fields["witness"] = witness.as_json()
    if entry is not None:
        fields["failed_entry"] = entry.as_json()
    if divergence := state.identity.divergence:
        fields["diverged"] = {"index": divergence.index, "outvoted": divergence.is_outvoted}
    return json.dumps(fields, indent=2)


def _role(state: Survivor, member_id: str) -> str:
    configuration = state.configuration
    if member_id in configuration.learners:
        return "learner"
    return "voter" if member_id in configuration.voters else "leaving"


def _describe(
    state: Survivor, revision: int | None, witness: WitnessReport | None, entry: EntryReport | None
) -> str:
    identity = state.identity
    members = [
        (
            member.id,
            member.address,
            _role(state, member.id),
            "this node" if member.id == identity.node_id else "",
        )
        for _, member in sorted(state.configuration.members.items())
    ]
    committed = f"to {state.applied_index} for certain"
    can_start = entry is None and not identity.divergence
    return "\n".join(
        (
            printable(f"{identity.node_id} of cluster {identity.cluster_id}, in {state.path}"),
            "",
            table(
                ("LAST TERM", "LAST INDEX", "COMMITTED", "CURRENT TERM"),
                [(state.last_term, state.last_index, committed, state.term)],
            ),
            table(("MEMBER", "ADDRESS", "PART", ""), members).rstrip(),
            *(() if witness is None else ("", _wrap(witness.describe(can_start=can_start)))),
            *(("", _wrap(warning)) if (warning := _divergence_warning(state)) else ()),
            *(("", _wrap(advice)) if (advice := _restore_advice(state, revision)) else ()),
            *(() if entry is None else ("", _wrap(entry.advice()))),
        )
    )


def _divergence_warning(state: Survivor) -> str:
    divergence = state.identity.divergence
    if divergence is None:
        return ""
    advice = "Prefer another member" if divergence.is_outvoted else "Compare the members"
    return f"The data may be WRONG: {divergence}. {advice}; see 'help troubleshooting'."


def _restore_advice(state: Survivor, revision: int | None) -> str:
    """Offer the archive, which may have the writes that only the lost nodes had."""
    from anchor.backup.scheduled.location_memory import read_known_location  # noqa: PLC0415 - slow

    remembered = read_known_location(state.path)
    if not any("@" in name for name in remembered.newest_backups.names):
        return ""
    location = printable(remembered.address, 1000)
    own = "" if revision is None else f"This node's data ends at revision {revision}. "
    return (
        f"{own}The cluster has continuous backup. Check 'snapshot info {location}' first: if it "
        f"has later writes, 'snapshot restore {location}' keeps them, and a recovery does not."
    )


def _warning(
    state: Survivor, witness: WitnessReport | None, entry: EntryReport | None, plan: RunRecover
) -> str:
    """Describe the recovery and the writes that it may lose."""
    index, term, committed = state.last_index, state.last_term, state.applied_index
    removed = sorted(state.configuration.members.keys() - plan.members.keys())
    removal = f"{', '.join(removed)} will be removed"
    lines = [
        "The new members will be " + ", ".join(f"{i} at {a}" for i, a in plan.members.items()) + "."
        if len(plan.members) > 1
        else f"{state.identity.node_id} will be the only member of a new cluster.",
    ]
    if entry is None:
        lines.append(
            f"Every write after entry {index} of term {term} will be LOST, including acknowledged "
            "writes that only other nodes have. Run --show on each surviving node, and recover the "
            "one with the highest last term, then the highest last index."
        )
    else:
        index = entry.failed.log_index - 1
        lines.append(f"{entry.warning()} Later entries that only other nodes have are lost too.")
        lines.append(
            f"The directory will first be copied to {printable(str(state.original_path))}. "
            "Delete that copy once you have checked the data."
        )
    if index > committed:
        lines.append(
            f"Entries {committed + 1} to {index} may never have been committed. They will be now."
        )
    if removed and len(plan.members) > 1:
        lines.append(
            f"{removal} and must NEVER be restarted with the current data: move the data "
            "directories aside. Do not recover the other members: they will follow this node."
        )
    elif removed:
        lines.append(
            f"{removal} and cannot join the new cluster with the current data. Move the data "
            "directories aside, because they may have later writes, then join the nodes again."
        )
    if witness is not None:
        lines.append(witness.warning(removed, may_fence=plan.may_fence))
    return "\n".join(map(_wrap, lines))


def _wrap(paragraph: str) -> str:
    return textwrap.fill(paragraph, WIDTH, break_long_words=False, break_on_hyphens=False)


def _next_steps(recovered: Survivor) -> str:
    members = recovered.configuration.members
    own = members[recovered.identity.node_id]
    return _wrap(
        f"Recovered cluster {recovered.identity.cluster_id} at entry {recovered.last_index} "
        f"of term {recovered.last_term}, with the members {', '.join(sorted(members))}. "
        f"Start {own.id} with the peer address {own.address}."
    )


def _parse(line: CommandLine) -> Plan:
    flags, problems = line.flags, line.problems
    from_environment = read_environment(line.environ, _NODE_OPTIONS, problems, flags.options)
    sources = Sources({**from_environment, **flags.options})
    show, yes = "--show" in flags.switches, "--yes" in flags.switches
    problems += [
        f"{printable(argument, 60)}: unexpected argument; separate members with commas"
        for argument in line.operands
    ]
    if "dir" not in sources.given:
        problems.append("--dir: is required; specify the data directory of a stopped node")
    if show and ("members" in sources.given or yes):
        problems.append("--show: cannot be combined with --members or --yes")
    if "discard-from" in sources.given and (show or len(sources.get("members", {})) > 1):
        problems.append("--discard-from: requires --members with only this node")
    if "--json" in flags.switches and not show:
        problems.append("--json: requires --show")
    if not show and "members" not in sources.given and not flags.unknown:
        problems.append(
            "--members: is required; usually only this node, such as --members node1=localhost:7001"
        )
    if problems:
        return line.usage_errors()
    return RunRecover(
        sources.get("dir"),
        MappingProxyType(sources.get("members", {})),
        _witness_credentials(sources),
        show,
        "--json" in flags.switches,
        yes,
        "--no-fence" not in flags.switches,
        sources.get("discard-from", 0),
        warnings=tuple(unknown_variables(line.environ)),
    )


def _witness_credentials(sources: Sources) -> WitnessCredentials:
    given = {
        each.setting: sources.get(each.name, each.default) for each in _NODE_OPTIONS if each.setting
    }
    return WitnessCredentials.from_settings(Settings("", 0, sources.get("dir"), **given))


_HELP = Help(
    "recover --dir PATH",
    "show the state of a stopped node, or force a new membership on it",
    examples=(
        "anchor.pyz recover --dir data/node1 --show",
        "anchor.pyz recover --dir data/node1 --members node1=127.0.0.1:7001",
    ),
    page="backups",
    details="""\
Use recover if a majority of the voters have lost their data. Writes that
they acknowledged without this node are lost. Run --show on every surviving node
and choose the one whose last log entry has the highest term, then the highest
index. recover shows what may be lost and asks for confirmation.

If --members lists only this node, it starts a new cluster with a new cluster
ID, which rejects members of the old one. Move the other nodes' data directories
aside and join them again. If it lists several nodes, the others keep their data
and follow this one; never start the omitted members again.
Recover only one node.

Also use it if every member stops at a log entry that cannot be applied. --show
names that entry. --discard-from drops it and all later ones, keeps a copy of
the directory, and starts a new cluster with only this node.

If the cluster has a witness, recover fences it, so that an omitted member
cannot lead again. Pass the node's --witness flags and AWS_* variables.
With sudo, those of an installed service are the default.""",
    flags=(
        node_option("dir")._replace(help_template="data directory of the stopped node"),
        MEMBERS_OPTION,
        _DISCARD_OPTION,
        _SHOW_SWITCH,
        switch("json", "with --show: print JSON"),
        YES_SWITCH,
        _NO_FENCE_SWITCH,
    ),
)


SUBCOMMANDS = {
    "recover": LocalSubcommand(
        _parse,
        _HELP,
        Syntax(
            (*_NODE_OPTIONS, MEMBERS_OPTION, _DISCARD_OPTION),
            (JSON_SWITCH, _SHOW_SWITCH, YES_SWITCH, _NO_FENCE_SWITCH),
        ),
        inapplicable("recover", *RESTORE_OPTIONS, SKIP_HASH_SWITCH),
    )
}
