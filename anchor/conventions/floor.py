"""Chooses the failing and lost instances that stay listed while too few are healthy.

A service's size is its healthy instances plus its *leavers*, which have served and left against
their will. If less than a share of that size is healthy, the most recent leavers fill the gap.
Envoy calls this share a panic threshold.

A leaver's address may be dead, or belong to another service by now. So it stops counting when a new
instance replaces it, or when the service has done without it for ``SETTLE_SECONDS`` without falling
below the floor. Both follow from the history of the keys, and neither from a reader's clock or
memory. So all readers agree, also after a restart.

For example, with a share of 50%, a service has the instances a, b, c and d. Times are in seconds.

======  ==========  ===========  ==========  ====================================================
Time    Event       Healthy      Leavers     Listed
======  ==========  ===========  ==========  ====================================================
0       a is lost   b, c, d      a           b, c, d
10      b is lost   c, d         a, b        c, d, which are 50% of 4
20      c is lost   d            a, b, c     d, and c as the most recent leaver
30      e starts    d, e         b, c        d, e; the new instance has replaced a
1000    d is lost   e            d           e; b and c have settled, so the size is 2
======  ==========  ===========  ==========  ====================================================

A leaver does not count either once another service is known to hold its address (``is_taken``).

Two services with one address are either one process under two names, or one has succeeded the
other. No key tells which, so the order of the events decides. In doubt the address is dropped: a
missing fallback costs capacity, but a wrong one gives clients another service's responses.
A failing leaver keeps its address if the other service registered together with it, or at least
``DETECTION_SECONDS`` before its check failed. If both services are lost, the leaver keeps the
address unless the other was clearly there last.

For example, ``web`` registers an address at time 0 and becomes a leaver at 300. ``api`` has the
same address.

===========  ====================  =================================  ========================
``web`` is   ``api``               Reading                            Window
===========  ====================  =================================  ========================
failing      registered at 1       kept: they started together        ``STARTUP_SECONDS``
failing      registered at 100     kept: ``web`` went on passing      ``DETECTION_SECONDS``
failing      registered at 280     taken: ``web`` may have been dead  ``DETECTION_SECONDS``
lost         was lost at 330       kept: they may have died together  ``DETECTION_SECONDS``
lost         was lost at 400       taken: ``api`` was there last      ``DETECTION_SECONDS``
===========  ====================  =================================  ========================
"""

from __future__ import annotations

import math
import re
from fractions import Fraction
from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.instance_states import FAILING, HEALTHY, LOST, STARTING

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.conventions.instance_states import InstanceState

SETTLE_SECONDS = 600  # after which a service that does without a leaver counts as smaller
DETECTION_SECONDS = 60  # how long a key may outlive its server, until a check fails or it expires
STARTUP_SECONDS = 2  # between the registrations of one process under two names


class Event(NamedTuple):
    """An instance's key was created or removed. ``time`` is in seconds, by the cluster's clock."""

    key: bytes
    is_created: bool
    time: float
    revision: int = 0
    address: str = ""  # empty if the value is malformed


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


def is_taken(
    leaver: InstanceState, states: Sequence[InstanceState], events: Sequence[Event]
) -> bool:
    """Return whether another service holds a leaver's address, or has held it after the leaver.

    ``states`` and ``events`` are those of all services at that address.
    """
    others = [each for each in states if _is_foreign(each.key, leaver.key)]
    left = _last_event(events, leaver.key, is_created=False)
    for event in _foreign_events_after(events, leaver.key, left.revision if left else 0):
        was_stopped = all(each.key != event.key for each in others)  # It may still be draining.
        if event.is_created or was_stopped:
            return True
    return any(_displaces(each, leaver, events) for each in others)


def last_departures(events: Sequence[Event]) -> list[Event]:
    """Return the removals with which a service became empty."""
    recent = (each for each in events if each.time >= events[-1].time - DETECTION_SECONDS)
    return [each for each in recent if each.address and not each.is_created]


def is_reused(departure: Event, states: Sequence[InstanceState], events: Sequence[Event]) -> bool:
    """Like ``is_taken``, for an instance of which only the removal is known."""
    later = _foreign_events_after(events, departure.key, departure.revision)
    starting = (e for e in states if e.state in {STARTING, FAILING} and not e.was_healthy)
    return any(each.is_created for each in later) or any(
        _is_foreign(each.key, departure.key) for each in starting
    )


def _displaces(other: InstanceState, leaver: InstanceState, events: Sequence[Event]) -> bool:
    if leaver.state == FAILING and _is_same_process(other, leaver, events):
        return False
    if other.state != LOST:
        return True
    # Both are gone, so the address is that of the one which was clearly there last.
    left, other_left = (_last_event(events, e.key, is_created=False) for e in (leaver, other))
    if left and other_left:
        return other_left.time > left.time + DETECTION_SECONDS
    return _since(other) > (left.time if left else _since(leaver)) + STARTUP_SECONDS


def _is_same_process(other: InstanceState, failing: InstanceState, events: Sequence[Event]) -> bool:
    """Return whether the other one was there from the start, or well before the check failed."""
    if not other.was_healthy:
        return False
    came, other_came = (_last_event(events, e.key, is_created=True) for e in (failing, other))
    if other_came is None and other.state != HEALTHY:
        return _since(other) <= _since(failing) + DETECTION_SECONDS  # They failed together.
    other_came_at = other_came.time if other_came else _since(other)
    came_together = came is not None and other_came_at <= came.time + STARTUP_SECONDS
    return came_together or other_came_at <= _since(failing) - DETECTION_SECONDS


def _since(state: InstanceState) -> float:
    """Return when an instance last reported a change of health, by the clock of its host."""
    return state.instance.since.timestamp() if state.instance.since else math.inf


def _last_event(events: Sequence[Event], key: bytes, *, is_created: bool) -> Event | None:
    return next((e for e in reversed(events) if e.key == key and e.is_created == is_created), None)


def _foreign_events_after(events: Sequence[Event], key: bytes, revision: int) -> list[Event]:
    return [each for each in events if each.revision > revision and _is_foreign(each.key, key)]


def _is_foreign(key: bytes, own_key: bytes) -> bool:
    return key.rpartition(b"/")[0] != own_key.rpartition(b"/")[0]
