"""The verb ``recover``: shows what a stopped node has, asks, and goes on with that.

What it does to the directory, and why that is safe, is in :mod:`anchor.storage.recovery`.
"""

from __future__ import annotations

import json
import os
import sys
import textwrap
import uuid
from typing import TYPE_CHECKING

from anchor.cli.config.value_types import printable
from anchor.cli.errors import fail
from anchor.cli.help import WIDTH
from anchor.cli.output import ERROR, OK, USAGE, table
from anchor.storage import StorageError
from anchor.storage.recovery import examine, mistakes_in, recover

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.cli.parse import RunRecover
    from anchor.storage.recovery import Remains


def run(plan: RunRecover) -> int:
    """Do it and return the exit code."""
    os.umask(0o077)
    try:
        state = examine(plan.directory)
        if plan.show:
            print(_as_json(state) if plan.as_json else _describe(state), flush=True)
            return OK
        if errors := mistakes_in(state, plan.members):
            return _fail(USAGE, (f"--members: {message}" for message in errors))
        if not plan.confirmed and not sys.stdin.isatty():
            return _fail(USAGE, ["it asks before it does anything: give --yes without a terminal"])
        print(_describe(state), _warning(state, plan), sep="\n\n", flush=True)
        if not plan.confirmed and not _is_confirmed(state):
            return _fail(ERROR, ["not confirmed; nothing was changed"])
        recovered = recover(state, plan.members, uuid.uuid4().hex)
    except StorageError as error:
        return _fail(ERROR, [str(error)])
    print("\n" + _next_steps(recovered), flush=True)
    return OK


def _is_confirmed(state: Remains) -> bool:
    node_id = state.identity.node_id
    try:
        return input(f"\nType {node_id} to go on: ").strip() == node_id
    except EOFError:
        return False


def _as_json(state: Remains) -> str:
    configuration = state.configuration
    fields = {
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
    return json.dumps(fields, indent=2)


def _role(state: Remains, member_id: str) -> str:
    configuration = state.configuration
    if member_id in configuration.learners:
        return "learner"
    return "voter" if member_id in configuration.voters else "leaving"


def _describe(state: Remains) -> str:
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
        )
    )


def _warning(state: Remains, plan: RunRecover) -> str:
    """What will be done, and what may be lost by it."""
    index, term, committed = state.last_index, state.last_term, state.applied_index
    removed = sorted(state.configuration.members.keys() - plan.members.keys())
    removal = f"{_join(removed)} are out" if len(removed) > 1 else f"{_join(removed)} is out"
    lines = [
        "From now on the members are " + _join(f"{i} at {a}" for i, a in plan.members.items())
        if len(plan.members) > 1
        else f"From now on {state.identity.node_id} is the only member, of a new cluster.",
        (
            f"LOST is every write after entry {index} of term {term}: others may hold more, and "
            "some of it may have been answered OK. Look at each node that is left with --show; "
            "take the one with the highest last term, of those the one with the highest last index."
        ),
    ]
    if index > committed:
        lines.append(
            f"Entries {committed + 1} to {index} may never have been committed. They will be now."
        )
    if removed and len(plan.members) > 1:
        lines.append(
            f"{removal}, and must NEVER be started again with the data they have: wipe them. "
            "Recover none of the other members: they follow this one."
        )
    elif removed:
        lines.append(
            f"{removal}: they cannot get into the new cluster with the data they have. Wipe them, "
            "then let them join."
        )
    return "\n".join(textwrap.fill(line, WIDTH, break_long_words=False) for line in lines)


def _next_steps(recovered: Remains) -> str:
    members = recovered.configuration.members
    own = members[recovered.identity.node_id]
    return textwrap.fill(
        f"Done: {_join(sorted(members))} in cluster {recovered.identity.cluster_id}, "
        f"by entry {recovered.last_index} of term {recovered.last_term}. "
        f"Start {own.id} so that others reach it at {own.address}.",
        WIDTH,
        break_long_words=False,
    )


def _join(words: Iterable[str]) -> str:
    return ", ".join(words)


def _fail(code: int, lines: Iterable[str]) -> int:
    for line in lines:
        fail("recover", line, code)
    return code
