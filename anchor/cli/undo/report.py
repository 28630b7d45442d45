"""What ``undo`` and ``revert`` print: the preview, the conflicts and the result."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, NamedTuple

from anchor.cli.errors import print_note
from anchor.cli.undo.batches import batches
from anchor.cli.undo.plan import State
from anchor.reports.lines import show_key
from anchor.system.escaping import printable
from anchor.system.plurals import counted

if TYPE_CHECKING:
    from collections.abc import Iterable
    from datetime import datetime

    from anchor.cli.undo.conflicts import Conflict
    from anchor.cli.undo.plan import Plan
    from anchor.client.history.changes import HistoryChange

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


def show_time(moment: datetime) -> str:
    """Return a time in the local zone."""
    return moment.astimezone().isoformat(" ", "seconds")


def show_origin(change: HistoryChange) -> str:
    """Return `` (TIME, by AUTHOR: MESSAGE)``, or "" if the revision has no time."""
    if change.time is None:
        return ""
    author = f", by {change.author}" if change.author else ""
    message = f": {printable(change.message, 80)}" if change.message else ""
    return printable(f" ({show_time(change.time)}{author}{message})")


def print_preview(plan: Plan, *, is_complete: bool) -> Totals:
    """List the pending steps, or only the first few, and summarize them."""
    actions: Counter[str] = Counter()
    count = size_bytes = transactions = 0
    for batch in batches(plan.steps(State.PENDING)):
        transactions += 1
        for step in batch:
            actions[step.action] += 1
            count, size_bytes = count + 1, size_bytes + step.size_bytes
            if is_complete or count <= MAX_PREVIEWED_KEYS:
                print(f"  {step.action}  {show_key(step.key)}  {step.description}")
    if count > MAX_PREVIEWED_KEYS and not is_complete:
        print(f"  and {count - MAX_PREVIEWED_KEYS} more; --dry-run lists all")
    if count:
        parts = [f"{actions[each]} to {each}" for each in ("create", "update", "delete")]
        summary = ", ".join(part for part in parts if not part.startswith("0"))
        how = "one transaction" if transactions == 1 else f"{transactions} batches (not atomic)"
        print(f"{counted(count, 'key')} in {how}: {summary}.")
    if done := plan.count(State.DONE, State.WRITTEN):
        print(f"{counted(done, 'key is', 'keys are')} already in the earlier state.")
    if superseded := plan.count(State.SUPERSEDED):
        keys = counted(superseded, "key")
        print(f"Leaving {keys} that an interrupted run restored and a client has changed since.")
    if plan.skipped:
        print(f"Skipped {counted(plan.skipped, 'key')} with a TTL or lease.")
    return Totals(count, size_bytes)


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
