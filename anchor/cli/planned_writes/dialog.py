"""The steps that ``undo``, ``revert`` and ``import`` share: preview, confirm, write and report."""

from __future__ import annotations

import sys
from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from anchor.cli.options.options import ALLOW_PLAIN_SWITCH
from anchor.cli.planned_writes.coordination import COORDINATION_SWITCH
from anchor.cli.planned_writes.excerpts import describe_values, diff_lines
from anchor.cli.planned_writes.plan import Plan, State
from anchor.cli.planned_writes.runs import UndoableRun
from anchor.cli.planned_writes.writer import Writer, batches
from anchor.cli.remote.secrets import plain_text_error
from anchor.cli.terminal.errors import fail, print_error, print_note
from anchor.cli.terminal.output import ERROR, OK, PRECONDITION_FAILED, USAGE, ask
from anchor.cli.terminal.printer import write_lines
from anchor.cli.terminal.progress import Progress
from anchor.client import ClientError, CommitUnknown
from anchor.conventions.effects import Effect
from anchor.conventions.text import counted, printable
from anchor.reports.lines import encryption_labels, show_key

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.cli.planned_writes.conflicts import Checker, Conflict
    from anchor.cli.planned_writes.plan import Step
    from anchor.client import Client
    from anchor.client.entries import HistoryChange

_UNCHANGED = Effect.NONE.phrase("changed")


@dataclass(frozen=True, slots=True)
class Wording:
    """The texts that differ between the commands. ``message`` is recorded in the history."""

    subject: str
    heading: str
    message: str
    conflict: str
    conflict_advice: str
    resume_advice: str


def new_plan(request: RunSubcommand) -> Plan:
    """Return an empty plan for a command."""
    # Values may be secrets, and the output of an unattended command is usually logged.
    is_attended = "--yes" not in request.switches and sys.stdin is not None and sys.stdin.isatty()
    includes_records = COORDINATION_SWITCH.flag in request.switches
    return Plan(includes_records=includes_records, shows_values=is_attended)


def carry_out(  # noqa: PLR0913 - the parts of a command
    client: Client,
    request: RunSubcommand,
    plan: Plan,
    checker: Checker,
    wording: Wording,
    *,
    needs_confirmation: bool = True,
) -> int:
    """Preview a plan, and write it once it is confirmed. Returns the exit code."""
    if checker.has_conflicts():
        return _fail_with_conflicts(checker, wording, _UNCHANGED, lists_all=request.is_dry_run)
    if plan.exposed_key and ALLOW_PLAIN_SWITCH.flag not in request.switches:
        raise plain_text_error(request, plan.exposed_key)
    print(wording.heading)
    listed = MAX_PREVIEWED_KEYS if needs_confirmation else 0
    totals = print_preview(
        plan, len(plan) if request.is_dry_run else listed, is_whole=request.is_dry_run
    )
    sys.stdout.flush()
    if not totals.keys:
        print(f"Nothing to {request.subcommand}.")
        return OK
    if plan.restored_secrets:  # age does not reveal whether the recipients differ.
        print_error(
            f"warning: this restores {counted(plan.restored_secrets, 'encrypted value')} with the "
            "recipients of that time; if they have changed since, run reencrypt afterwards, or "
            "new hosts cannot decrypt and removed ones can"
        )
    if request.is_dry_run:
        if not plan.shows_values:
            print_note("the values are not shown; to see them, use a terminal and omit --yes")
        print_note(f"dry run: {_UNCHANGED}")
        return OK
    is_confirmed = "--yes" in request.switches or not needs_confirmation
    if not is_confirmed and not sys.stdin.isatty():
        reason = f"cannot ask for confirmation without a terminal; {_UNCHANGED}; pass --yes"
        return fail(wording.subject, reason, USAGE)
    if not is_confirmed and not ask(f"Change {counted(totals.keys, 'key')}?"):
        return fail(wording.subject, f"not confirmed; {_UNCHANGED}", ERROR)
    with UndoableRun(client, request, wording.message, plan.common_prefix()) as run:
        run.begin(checker.revision)
        # An import must not prune the old keys if the new ones may not fit.
        writer = Writer(client, plan, checker, run, frees_quota=request.subcommand != "import")
        return _write(writer, totals, checker, wording)


def _write(writer: Writer, totals: Totals, checker: Checker, wording: Wording) -> int:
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
        revisions = show_revisions(writer.run.first, writer.run.last)
        print(f"Changed {counted(writer.written, 'key')} at {revisions}.", flush=True)
    else:
        print("Another client has made the same changes.")
    return OK


def _partial_outcome(writer: Writer, totals: Totals) -> str:
    if not writer.written:
        return _UNCHANGED
    revisions = show_revisions(writer.run.first, writer.run.last)
    return f"changed {writer.written} of {counted(totals.keys, 'key')} at {revisions}"


def _fail_with_conflicts(
    checker: Checker, wording: Wording, outcome: str, *, lists_all: bool = False
) -> int:
    print_conflicts(checker.conflicts(), is_complete=lists_all)
    reason = f"{wording.conflict}; {outcome}; {wording.conflict_advice}"
    return fail(wording.subject, reason, PRECONDITION_FAILED)


MAX_PREVIEWED_KEYS = 20
MAX_NAMED_CONFLICTS = 100

_PAST_TENSE = {"put": "written", "delete": "deleted", "expire": "expired"}


class Totals(NamedTuple):
    """The number and size of the keys to write."""

    keys: int
    size_bytes: int


def show_revisions(first: int, last: int) -> str:
    """Return ``revision 7`` or ``revisions 7-9``."""
    return f"revision {first}" if first == last else f"revisions {first}-{last}"


def show_origin(change: HistoryChange) -> str:
    """Return `` (TIME, by AUTHOR: MESSAGE)``, or "" if the revision has no time."""
    if change.time is None:
        return ""
    author = f", by {change.author}" if change.author else ""
    message = f": {printable(change.message, 80)}" if change.message else ""
    local_time = change.time.astimezone().isoformat(" ", "seconds")
    return printable(f" ({local_time}{author}{message})")


def print_preview(plan: Plan, max_listed: int, *, is_whole: bool) -> Totals:
    """List the first pending steps, and summarize all. Only ``is_whole`` shows long diffs whole."""
    actions: Counter[str] = Counter()
    count = size_bytes = transactions = 0
    hides_secrets = False
    for batch in batches(plan.steps(State.PENDING)):
        transactions += 1
        for step in batch:
            actions[step.action] += 1
            count, size_bytes = count + 1, size_bytes + step.size_bytes
            if count <= max_listed:
                hides_secrets |= _print_step(plan, step, is_whole=is_whole)
    if count > max_listed > 0:
        print(f"  and {count - max_listed} more; --dry-run lists all")
    if hides_secrets:
        print("Secrets, and the values beside them, are not shown; get --identity prints a secret.")
    if count:
        parts = [f"{actions[each]} to {each}" for each in ("create", "update", "delete")]
        summary = ", ".join(part for part in parts if not part.startswith("0"))
        how = "one transaction" if transactions == 1 else f"{transactions} batches (not atomic)"
        print(f"{counted(count, 'key')} in {how}: {summary}.")
    _print_omissions(plan)
    return Totals(count, size_bytes)


def _print_omissions(plan: Plan) -> None:
    if done := plan.count(State.DONE, State.WRITTEN):
        print(f"{counted(done, 'key is', 'keys are')} already in the earlier state.")
    if superseded := plan.count(State.SUPERSEDED):
        keys = counted(superseded, "key")
        print(f"Leaving {keys} that an interrupted run restored and a client has changed since.")
    if plan.skipped:
        print(f"Skipped {counted(plan.skipped, 'key')} with a TTL or lease.")
    if plan.skipped_records.count:
        print_note(plan.skipped_records.describe())


def _print_step(plan: Plan, step: Step, *, is_whole: bool) -> bool:
    """Print a step, with its values if the plan shows them. Return whether that hid a secret."""
    heading = f"  {step.action}  {show_key(step.key)}"
    if not plan.shows_values:
        print(heading)
        return False
    values = plan.replaced_value(step.number), step.value
    remark = " (removes its TTL or lease)" if step.ends_expiry else ""
    if step.expiry:
        ttl = step.expiry.get("ttl")
        remark = f" (with a TTL of {ttl})" if ttl else " (expires with its session)"
    print(f"{heading}  {describe_values(*values)}{printable(remark)}")
    write_lines(diff_lines(*values, is_whole=is_whole))
    return encryption_labels(*values) is not None


def print_conflicts(conflicts: Iterable[Conflict], *, is_complete: bool) -> None:
    """Name the conflicting keys, or only the first of many, on standard error."""
    count = 0
    for count, (key, change) in enumerate(conflicts, 1):
        if is_complete or count <= MAX_NAMED_CONFLICTS:
            what = "was changed"
            if change is not None:
                what = f"{_PAST_TENSE[change.type]} at revision {change.revision}"
                what += show_origin(change)
            print_note(f"conflict: {show_key(key)}  {what}")
    if count > MAX_NAMED_CONFLICTS and not is_complete:
        print_note(f"and {count - MAX_NAMED_CONFLICTS} more conflicts")
