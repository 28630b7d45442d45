"""Tells how many of a service's lost instances have been replaced. This module is pure.

A replacement may have any address, and nothing links it to its predecessor. So the service's size
decides: lost instances are replaced once it has as many instances as before they died. A restart
of another instance does not change the size, and thus hides no loss.

The key of a killed instance outlives it, and its replacement usually registers before that key
expires. An expiry therefore counts from one TTL earlier.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.instance_states import LOST

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.conventions.instance_states import InstanceState

_SETTLE_SECONDS = 600  # After this long at its full size, a service may shrink.
_STARTUP_SECONDS = 2  # Instances that start together do not replace each other.
_EXPIRY_DELAY_SECONDS = 1


class KeyEvent(NamedTuple):
    """The first ``put`` of an instance's key, or its ``delete`` or ``expire``."""

    key: bytes
    kind: str
    seconds: float  # by the cluster's clock


def count_replaced(down: Sequence[InstanceState], events: Sequence[KeyEvent]) -> int:
    """``down`` has one service's instances that are not healthy. ``events`` are oldest first.

    An instance whose departure is not among the events is never replaced.
    """
    size = losses = 0  # The size is relative to that before the first event.
    full_size: int | None = None
    last_short_at = -math.inf
    for seconds, change, is_loss in sorted(_size_changes(down, events), key=lambda each: each[0]):
        if full_size is not None and size < full_size:
            last_short_at = seconds
        elif seconds - last_short_at > _SETTLE_SECONDS:
            full_size = None
        if is_loss:
            losses += 1
            full_size = size if full_size is None else max(full_size, size)
        size += change
    missing = 0 if full_size is None else max(0, full_size - size)
    return max(0, losses - missing)


def _size_changes(
    down: Sequence[InstanceState], events: Sequence[KeyEvent]
) -> Iterator[tuple[float, int, bool]]:
    """Yield the time of each change, its amount, and whether its instance is still lost."""
    states = {each.key: each.state for each in down}
    ttl_seconds = max((each.ttl_seconds for each in down if each.state == LOST), default=0)
    last_events = {each.key: each for each in events}
    created_at: dict[bytes, float] = {}
    for event in events:
        key, kind, seconds = event
        if kind == "put":
            created_at[key] = seconds
            yield seconds, 1, False
            continue
        if kind == "expire":
            earliest = min(seconds, created_at.get(key, -math.inf) + _STARTUP_SECONDS)
            seconds = max(earliest, seconds - ttl_seconds - _EXPIRY_DELAY_SECONDS)
        state = states.get(key) if event is last_events[key] else None
        if state in {None, LOST}:  # An instance that fails or is in maintenance still exists.
            yield seconds, -1, state == LOST
