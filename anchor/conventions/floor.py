"""Chooses the failing and lost instances that stay listed while too few are healthy.

A service's size is its healthy instances plus its *leavers*, which have served and left against
their will. If less than a share of that size is healthy, the most recent leavers fill the gap.
Envoy calls this share a panic threshold.

A leaver's address may be dead, or belong to another service by now. So it stops counting when a new
instance replaces it, or when the service has done without it for ``SETTLE_SECONDS`` without falling
below the floor. Both follow from the history of the keys, and neither from a reader's clock or
memory. So all readers agree, also after a restart.
"""

from __future__ import annotations

import math
import re
from fractions import Fraction
from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.instance_states import HEALTHY

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.conventions.instance_states import InstanceState

SETTLE_SECONDS = 600


class Event(NamedTuple):
    """An instance's key was created or removed. ``time`` is in seconds, by the cluster's clock."""

    key: bytes
    is_created: bool
    time: float


def parse_share(value: object) -> Fraction:
    """Parse a percentage such as ``"50%"``, or a number from 0 to 1. Raises ValueError."""
    if isinstance(value, str) and re.fullmatch(r"(100|[0-9]{1,2}(\.[0-9]{1,9})?)%", value):
        return Fraction(value[:-1]) / 100
    if isinstance(value, int | float) and not isinstance(value, bool) and 0 <= value <= 1:
        return Fraction(value).limit_denominator()
    raise ValueError("must be a share from 0% to 100%, such as 50%")


def may_keep(states: Sequence[InstanceState], share: Fraction) -> bool:
    """Return whether ``kept_instances`` can find any, so that it is worth reading the events."""
    healthy = sum(each.state == HEALTHY for each in states)
    return _shortfall(healthy, sum(each.is_fallback for each in states), share) > 0


def kept_instances(
    states: Sequence[InstanceState], events: Sequence[Event], share: Fraction
) -> list[InstanceState]:
    """Return the leavers of one service that stay listed. ``events`` are the last, oldest first."""
    candidates = {each.key: each for each in states if each.is_fallback}
    healthy = {each.key for each in states if each.state == HEALTHY}
    serving = set(healthy)
    for event in reversed(events):
        (serving.discard if event.is_created else serving.add)(event.key)

    # When each absent instance left, oldest first. One that returns replaces no other.
    absent = dict.fromkeys(_earlier_leavers(states, events, serving), -math.inf)
    last_short_at = -math.inf
    for event in events:
        settled_at = event.time - SETTLE_SECONDS
        if _shortfall(len(serving), len(absent.keys() & candidates.keys()), share):
            last_short_at = event.time
        elif last_short_at < settled_at:
            absent = {key: time for key, time in absent.items() if time >= settled_at}
        if event.is_created:
            serving.add(event.key)
            oldest_leaver = next((key for key in absent if key in candidates), b"")
            absent.pop(event.key if event.key in absent else oldest_leaver, None)
        else:
            serving.discard(event.key)
            absent[event.key] = event.time

    leavers = [candidates[key] for key in reversed(absent) if key in candidates]
    return leavers[: _shortfall(len(healthy), len(leavers), share)]


def _shortfall(healthy: int, leavers: int, share: Fraction) -> int:
    return max(0, math.ceil(share * (healthy + leavers)) - healthy)


def _earlier_leavers(
    states: Sequence[InstanceState], events: Sequence[Event], serving: set[bytes]
) -> list[bytes]:
    """Estimate the leavers from before the first event, as after a compaction or a restore.

    When they left is unknown, so an instance that registered much later counts as a replacement.
    """
    unknown = {each.key for each in states if each.is_fallback} - {each.key for each in events}
    since = {each.key: each.instance.since.timestamp() for each in states if each.instance.since}
    leavers: list[bytes] = []
    for time, key in sorted((since[key], key) for key in since.keys() & (unknown | serving)):
        if leavers and since[leavers[0]] < time - SETTLE_SECONDS:
            del leavers[0]
        if key in unknown:
            leavers.append(key)
    return leavers
