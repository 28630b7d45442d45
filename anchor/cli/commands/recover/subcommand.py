"""The ``recover`` subcommand: shows a stopped node's state and forces a new membership.

:mod:`anchor.storage.backup.recovery` explains what it changes on disk and why that is safe.
"""

from __future__ import annotations

import json
import os
import sys
import textwrap
import uuid
from typing import TYPE_CHECKING

from anchor.cli.commands.recover.witness_report import WitnessReport
from anchor.cli.config.value_types import printable
from anchor.cli.errors import fail
from anchor.cli.help import WIDTH
from anchor.cli.output import ERROR, OK, USAGE, table
from anchor.node.backups.location_memory import read_remembered
from anchor.storage import StorageError
from anchor.storage.backup.recovery import examine, recover, validate_members

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.cli.parse.actions import RunRecover
    from anchor.storage.backup.recovery import Survivor


def run(plan: RunRecover) -> int:
    """Run the subcommand and return the exit code."""
    os.umask(0o077)
    try:
        state = examine(plan.directory)
        witness = WitnessReport.read(state, plan.witness_credentials)
        if plan.show:
            print((_as_json if plan.as_json else _describe)(state, witness), flush=True)
            return OK
        if errors := validate_members(state, plan.members):
            return _fail(USAGE, (f"--members: {message}" for message in errors))
        if not plan.confirmed and not sys.stdin.isatty():
            return _fail(USAGE, ["cannot ask for confirmation without a terminal; pass --yes"])
        print(_describe(state, witness), _warning(state, witness, plan), sep="\n\n", flush=True)
        if not plan.confirmed and not _is_confirmed(state):
            return _fail(ERROR, ["not confirmed; nothing was changed"])
        if witness is not None and plan.may_fence:
            witness.fence()  # first, because the recovered directory no longer knows the witness
        recovered = recover(state, plan.members, uuid.uuid4().hex)
    except StorageError as error:
        return _fail(ERROR, [str(error)])
    print("\n" + _next_steps(recovered), flush=True)
    return OK


def _is_confirmed(state: Survivor) -> bool:
    node_id = state.identity.node_id
    try:
        return input(f"\nType {node_id} to confirm: ").strip() == node_id
    except EOFError:
        return False


def _as_json(state: Survivor, witness: WitnessReport | None) -> str:
    configuration = state.configuration
    fields: dict[str, object] = {
        "directory": str(state.path),
        "node_id": state.identity.node_id,
        "cluster_id": state.identity.cluster_id,
        "term": state.term,
        "last_log_term": state.last_term,
        "last_log_index": state.last_index,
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
    return json.dumps(fields, indent=2)


def _role(state: Survivor, member_id: str) -> str:
    configuration = state.configuration
    if member_id in configuration.learners:
        return "learner"
    return "voter" if member_id in configuration.voters else "leaving"


def _describe(state: Survivor, witness: WitnessReport | None) -> str:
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
    return "\n".join(
        (
            printable(f"{identity.node_id} of cluster {identity.cluster_id}, in {state.path}"),
            "",
            table(
                ("LAST TERM", "LAST INDEX", "COMMITTED", "CURRENT TERM"),
                [(state.last_term, state.last_index, committed, state.term)],
            ),
            table(("MEMBER", "ADDRESS", "PART", ""), members).rstrip(),
            *(() if witness is None else ("", _wrap(witness.describe()))),
            *(("", _wrap(advice)) if (advice := _restore_advice(state)) else ()),
        )
    )


def _restore_advice(state: Survivor) -> str:
    """Offer the archive, which may have the writes that only the lost nodes had."""
    remembered = read_remembered(state.path)
    if not any("@" in name for name in remembered.holdings.names):
        return ""
    location = printable(remembered.address, 1000)
    return (
        f"The cluster has continuous backup. Check 'snapshot info {location}' first: if it "
        f"has later writes, 'snapshot restore {location}' keeps them, and a recovery does not."
    )


def _warning(state: Survivor, witness: WitnessReport | None, plan: RunRecover) -> str:
    """Describe the recovery and the writes that it may lose."""
    index, term, committed = state.last_index, state.last_term, state.applied_index
    removed = sorted(state.configuration.members.keys() - plan.members.keys())
    removal = f"{', '.join(removed)} will be removed"
    lines = [
        "The new members will be " + ", ".join(f"{i} at {a}" for i, a in plan.members.items()) + "."
        if len(plan.members) > 1
        else f"{state.identity.node_id} will be the only member of a new cluster.",
        (
            f"Every write after entry {index} of term {term} will be LOST, including acknowledged "
            "writes that only other nodes have. Run --show on each surviving node, and recover the "
            "one with the highest last term, then the highest last index."
        ),
    ]
    if index > committed:
        lines.append(
            f"Entries {committed + 1} to {index} may never have been committed. They will be now."
        )
    if removed and len(plan.members) > 1:
        lines.append(
            f"{removal} and must NEVER be restarted with the current data: wipe the data "
            "directories. Do not recover the other members: they will follow this node."
        )
    elif removed:
        lines.append(
            f"{removal} and cannot join the new cluster with the current data. Wipe the data "
            "directories, then join the nodes again."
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


def _fail(code: int, lines: Iterable[str]) -> int:
    for line in lines:
        fail("recover", line, code)
    return code
