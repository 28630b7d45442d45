"""The steps that ``undo`` and ``revert`` share: preview, confirm, write and report."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.cli.errors import fail, print_error, print_note
from anchor.cli.output import ERROR, OK, PRECONDITION_FAILED, USAGE
from anchor.cli.progress import Progress
from anchor.cli.undo import report
from anchor.cli.undo.writer import Writer
from anchor.client import ClientError, CommitUnknown
from anchor.system.plurals import counted

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.cli.undo.conflicts import Checker
    from anchor.cli.undo.plan import Plan
    from anchor.client import Client


@dataclass(frozen=True, slots=True)
class Wording:
    """The texts that differ between the commands. ``message`` is recorded in the history."""

    subject: str
    heading: str
    message: str
    conflict: str
    conflict_advice: str
    resume_advice: str


def carry_out(
    client: Client, request: RunSubcommand, plan: Plan, checker: Checker, wording: Wording
) -> int:
    """Preview a plan, and write it once it is confirmed. Returns the exit code."""
    if checker.has_conflicts():
        return _fail_with_conflicts(
            checker, wording, "nothing was changed", lists_all=request.is_dry_run
        )
    print(wording.heading)
    totals = report.print_preview(plan, is_complete=request.is_dry_run)
    sys.stdout.flush()
    if not totals.keys:
        print(f"Nothing to {request.subcommand}.")
        return OK
    if request.is_dry_run:
        print_note("dry run: nothing was changed")
        return OK
    is_confirmed = "--yes" in request.switches
    if not is_confirmed and not sys.stdin.isatty():
        reason = "cannot ask for confirmation without a terminal; nothing was changed; pass --yes"
        return fail(wording.subject, reason, USAGE)
    if not is_confirmed and not _ask(f"Change {counted(totals.keys, 'key')}?"):
        return fail(wording.subject, "not confirmed; nothing was changed", ERROR)
    return _write(Writer(client, plan, checker, wording.message), totals, checker, wording)


def _write(writer: Writer, totals: report.Totals, checker: Checker, wording: Wording) -> int:
    try:
        with Progress("writing", totals.size_bytes) as progress:
            is_complete = writer.write(progress.add)
    except (ClientError, KeyboardInterrupt) as error:
        if writer.written or isinstance(error, CommitUnknown | KeyboardInterrupt):
            outcome = f"changed at least {writer.written} of {counted(totals.keys, 'key')}"
            print_error(f"{wording.subject}: interrupted; {outcome}; {wording.resume_advice}")
        raise
    if not is_complete:
        return _fail_with_conflicts(checker, wording, _partial_outcome(writer, totals))
    if writer.written:
        revisions = report.show_revisions(*writer.revisions)
        print(f"Changed {counted(writer.written, 'key')} at {revisions}.")
    else:
        print("Another client has made the same changes.")
    return OK


def _ask(question: str) -> bool:
    """Ask on standard error, so that the question is seen when the preview is redirected."""
    print(f"{question} [y/N] ", end="", file=sys.stderr, flush=True)
    return sys.stdin.buffer.readline(100).strip().lower() in {b"y", b"yes"}


def _partial_outcome(writer: Writer, totals: report.Totals) -> str:
    if not writer.written:
        return "nothing was changed"
    revisions = report.show_revisions(*writer.revisions)
    return f"changed {writer.written} of {counted(totals.keys, 'key')} at {revisions}"


def _fail_with_conflicts(
    checker: Checker, wording: Wording, outcome: str, *, lists_all: bool = False
) -> int:
    report.print_conflicts(checker.conflicts(), is_complete=lists_all)
    reason = f"{wording.conflict}; {outcome}; {wording.conflict_advice}"
    return fail(wording.subject, reason, PRECONDITION_FAILED)
