"""The ``undo`` and ``revert`` subcommands. :mod:`anchor.cli.undo` explains how they work."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from anchor.cli.config.value_types import printable
from anchor.cli.errors import fail
from anchor.cli.history.printer import show_key
from anchor.cli.history.source import prefix_of
from anchor.cli.output import ERROR
from anchor.cli.progress import Progress
from anchor.cli.undo.conflicts import RevertChecker, UndoChecker
from anchor.cli.undo.dialog import Wording, carry_out
from anchor.cli.undo.plan import Plan, PlanFileError
from anchor.cli.undo.report import show_origin, show_revisions
from anchor.cli.undo.target import Target, differences

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client
    from anchor.client.history.changes import Difference

_MAX_PREFIX_LENGTH = 200  # keeps a default message within its limit


def undo(client: Client, options: RunSubcommand) -> int:
    """Write the inverse of a revision or a range, unless one of its keys was changed since."""
    first, last = options.revisions
    before = max(first - 1, 1)  # revision 1 is the empty store
    prefix, subject = os.fsencode(options.prefix or ""), " ".join(("undo", *options.operands))
    client.revision_at(last)  # so that an error names this revision, not the one before it
    changed = client.diff(prefix, from_=before, to=last, readable=True)
    title = f"Undo {show_revisions(first, last)}"
    title += f" in {_show_prefix(prefix)}" if prefix else ""
    heading = title
    if first == last:
        change = next(client.log(prefix, since=before, until=last, readable=True), None)
        heading += "" if change is None else show_origin(change)
    if changed.restricted:
        heading += "\nOnly the keys that you may read are included; others may have changed too."
    wording = Wording(
        subject,
        heading,
        options.message or title,
        conflict="later changes would be overwritten",
        conflict_advice=f"to overwrite them, use 'revert PREFIX --to {before}'",
        resume_advice="run the same command again to finish",
    )
    with Plan() as plan:
        if problem := _fill(plan, changed):
            return fail(subject, problem, ERROR)
        if changed.restricted and not (plan or plan.skipped):
            return fail(subject, "found no change to a key that you may read", ERROR)
        checker = UndoChecker(client, plan, last, wording.message)
        with Progress("checking") as progress:
            checker.advance(on_progress=progress.add)
        return carry_out(client, options, plan, checker, wording)


def revert(client: Client, options: RunSubcommand) -> int:
    """Return a prefix to an earlier state."""
    if options.archive is None:
        return revert_to(client, options, None)
    from anchor.cli.archive.source import open_archive_source  # noqa: PLC0415 - loads RocksDB

    own_cluster = str(client.administer("GET", "/members").get("cluster_id", ""))
    with open_archive_source(options.archive, options.subcommand, own_cluster) as source:
        revision, entries = source.items(prefix_of(options), options.points["to"])
        return revert_to(client, options, Target(revision, entries))


def revert_to(client: Client, options: RunSubcommand, target: Target | None) -> int:
    """Return a prefix to ``target``, or else to the point ``--to`` in the cluster's history."""
    prefix, subject = (
        os.fsencode("".join(options.operands)),
        " ".join(("revert", *options.operands)),
    )
    changed: Iterable[Difference]
    if target is None:
        revision = client.revision_at(options.points["to"])
        changed = history = client.diff(prefix, from_=revision)
        current = history.to_revision
    else:
        revision, items = target.revision, client.items(prefix)
        changed, current = differences(target.entries, items), items.revision
    title = f"Revert {_show_prefix(prefix) or 'all keys'} to revision {revision}"
    title += "" if target is None else " of an archive"
    wording = Wording(
        subject,
        title,
        options.message or title,
        conflict="keys were changed after the preview",
        conflict_advice=f"run it again with --to {revision} for a new preview",
        resume_advice=f"run it again with --to {revision} to finish",
    )
    with Plan() as plan:
        if problem := _fill(plan, changed):
            return fail(subject, problem, ERROR)
        checker = RevertChecker(client, plan, current, prefix)
        return carry_out(client, options, plan, checker, wording)


def _show_prefix(prefix: bytes) -> str:
    return printable(show_key(prefix), _MAX_PREFIX_LENGTH)


def _fill(plan: Plan, changed: Iterable[Difference]) -> str | None:
    """Fill the plan, and return the reason if its file cannot be written."""
    try:
        with Progress("reading") as progress:
            plan.fill(_with_progress(changed, progress))
    except PlanFileError as error:
        return f"{error}; nothing was changed"
    return None


def _with_progress(changed: Iterable[Difference], progress: Progress) -> Iterator[Difference]:
    for each in changed:
        progress.add(len(each.key) + (len(each.old.value) if each.old else 0))
        yield each
