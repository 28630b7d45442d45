"""Checks the lock guarantees against the records of the fenced resource."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from tests.soak.resource import Turn, Use


def wrong_turns(turns: Collection[Turn], uses: Collection[Use]) -> list[str]:
    """Return the failures of all safety checks in this module."""
    return [*falling(uses), *shared(turns), *overlapping(turns), *refused(turns, uses)]


def falling(uses: Iterable[Use]) -> list[str]:
    """Report writes that were accepted after a write with a higher token."""
    wrong = []
    highest: dict[str, Use] = {}
    for use in uses:
        if use.is_accepted:
            last = highest.setdefault(use.lock, use)
            if use.token < last.token:
                wrong.append(f"{use.turn} wrote with {use.token} after {last.turn}: {last.token}")
            else:
                highest[use.lock] = use
    return wrong


def shared(turns: Iterable[Turn]) -> list[str]:
    """Report tokens that were granted twice."""
    wrong = []
    owners: dict[tuple[str, int], Turn] = {}
    for turn in turns:
        owner = owners.setdefault((turn.lock, turn.token), turn)
        if owner is not turn:
            wrong.append(f"{owner.name} and {turn.name} both had {turn.lock} with {turn.token}")
    return wrong


def overlapping(turns: Iterable[Turn]) -> list[str]:
    """Report two holders of one lock at the same time.

    A pause is no excuse: a holder's interval ends when the validity that it last computed runs out.
    """
    wrong = []
    last: dict[str, Turn] = {}
    for turn in sorted(turns, key=lambda turn: turn.began):
        before = last.get(turn.lock)
        if before is not None and turn.began < before.ended:
            seconds = before.ended - turn.began
            wrong.append(
                f"{turn.name} had {turn.lock} {seconds:.3f} s before {before.name} lost it"
            )
        if before is None or turn.ended > before.ended:
            last[turn.lock] = turn
    return wrong


def refused(turns: Iterable[Turn], uses: Iterable[Use]) -> list[str]:
    """Report writes that were fenced off while the writer still held the lock."""
    ends = {turn.name: turn.ended for turn in turns}
    return [
        f"{use.turn} was fenced off with {use.token}, though it had {use.lock}"
        for use in uses
        if not use.is_accepted and use.at < ends[use.turn]
    ]


def idle(turns: Iterable[Turn], locks: Iterable[str], since: float) -> list[str]:
    """Report locks that no client acquired after ``since``."""
    latest: dict[str, float] = defaultdict(float)
    for turn in turns:
        latest[turn.lock] = max(latest[turn.lock], turn.began)
    return [f"{lock} was not acquired" for lock in locks if latest[lock] <= since]
