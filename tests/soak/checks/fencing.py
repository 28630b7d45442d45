"""Checks the lock guarantees against the records of the fenced resource."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable

from tests.soak.workloads.fenced_resource import Acquisition, ResourceWrite


def check_locks(
    acquisitions: Collection[Acquisition], writes: Collection[ResourceWrite]
) -> list[str]:
    """Return the failures of all safety checks in this module."""
    return [
        *check_token_order(writes),
        *check_unique_tokens(acquisitions),
        *check_mutual_exclusion(acquisitions),
        *check_holders_accepted(acquisitions, writes),
    ]


def check_token_order(writes: Iterable[ResourceWrite]) -> list[str]:
    """Report writes that were accepted after a write with a higher token."""
    failures = []
    highest: dict[str, ResourceWrite] = {}
    for write in writes:
        if write.is_accepted:
            last = highest.setdefault(write.lock, write)
            if write.token < last.token:
                failures.append(
                    f"{write.acquisition} wrote with {write.token} "
                    f"after {last.acquisition}: {last.token}"
                )
            else:
                highest[write.lock] = write
    return failures


def check_unique_tokens(acquisitions: Iterable[Acquisition]) -> list[str]:
    """Report tokens that were granted twice."""
    failures = []
    owners: dict[tuple[str, int], Acquisition] = {}
    for each in acquisitions:
        owner = owners.setdefault((each.lock, each.token), each)
        if owner is not each:
            failures.append(f"{owner.name} and {each.name} both had {each.lock} with {each.token}")
    return failures


def check_mutual_exclusion(acquisitions: Iterable[Acquisition]) -> list[str]:
    """Report two holders of one lock at the same time.

    A pause is no excuse: a holder's interval ends when the validity that it last computed runs out.
    """
    failures = []
    last: dict[str, Acquisition] = {}
    for each in sorted(acquisitions, key=lambda each: each.began):
        before = last.get(each.lock)
        if before is not None and each.began < before.ended:
            seconds = before.ended - each.began
            failures.append(
                f"{each.name} had {each.lock} {seconds:.3f} s before {before.name} lost it"
            )
        if before is None or each.ended > before.ended:
            last[each.lock] = each
    return failures


def check_holders_accepted(
    acquisitions: Iterable[Acquisition], writes: Iterable[ResourceWrite]
) -> list[str]:
    """Report writes that were fenced off while the writer still held the lock."""
    ended_at = {each.name: each.ended for each in acquisitions}
    return [
        f"{write.acquisition} was fenced off with {write.token}, though it had {write.lock}"
        for write in writes
        if not write.is_accepted and write.at < ended_at[write.acquisition]
    ]


def check_progress(
    acquisitions: Iterable[Acquisition], locks: Iterable[str], since: float
) -> list[str]:
    """Report locks that no client acquired after ``since``."""
    latest: dict[str, float] = defaultdict(float)
    for each in acquisitions:
        latest[each.lock] = max(latest[each.lock], each.began)
    return [f"{lock} was not acquired" for lock in locks if latest[lock] <= since]
