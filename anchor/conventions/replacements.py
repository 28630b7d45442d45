"""Tells which of a service's lost instances have been replaced. This module is pure.

A replacement may have any address, and nothing links it to its predecessor. So the service's size
decides: lost instances are replaced once it has as many instances as before they died. A restart
of another instance does not change the size, and thus hides no loss. Neither does the return of an
instance that was absent at the time of the loss. An instance that has never served was no part of
any size, so nothing replaces it.

The key of a killed instance outlives it, and its replacement usually registers before that key
expires. An expiry therefore counts from one TTL earlier.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.instance_states import LOST, instance_key, state_keys

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.conventions.instance_states import InstanceState

_SETTLE_SECONDS = 600  # After this long at its full size, a service may shrink.
_STARTUP_SECONDS = 2  # Instances that start together do not replace each other.
_EXPIRY_DELAY_SECONDS = 1


class KeyEvent(NamedTuple):
    """The first ``put`` of an instance's key, or its ``delete`` or ``expire``.

    A ``start`` is the creation of the instance's record, which only an orderly stop deletes.
    """

    key: bytes
    kind: str
    seconds: float  # by the cluster's clock


class _Change(NamedTuple):
    seconds: float
    key: bytes
    amount: int
    is_loss: bool = False  # The instance is still lost.
    is_temporary: bool = False  # The instance has returned since.


def event_of(key: bytes, kind: str, seconds: float) -> KeyEvent | None:
    """Return what the creation or removal of an instance's key or state key means, if anything."""
    if (owner := instance_key(key)) is None:
        return KeyEvent(key, kind, seconds)
    is_start = kind == "put" and key == state_keys(owner).record
    return KeyEvent(owner, "start", seconds) if is_start else None


def find_replaced(down: Sequence[InstanceState], events: Sequence[KeyEvent]) -> list[bytes]:
    """Return the keys. ``down`` has one service's instances that are not healthy.

    ``events`` are oldest first. An instance whose departure is not among them is never replaced.
    """
    size = 0  # relative to that before the first event
    full_size: int | None = None
    last_short_at = -math.inf
    losses = []
    size_before: dict[bytes, int] = {}  # of each instance that is absent, but will return
    for change in sorted(_size_changes(down, events), key=lambda each: each.seconds):
        if full_size is not None and size < full_size:
            last_short_at = change.seconds
        elif change.seconds - last_short_at > _SETTLE_SECONDS:
            full_size = None
        if change.is_loss:
            losses.append(change.key)
            full_size = max(size, size if full_size is None else full_size, *size_before.values())
        if change.is_temporary:
            size_before[change.key] = size
        else:
            size_before.pop(change.key, None)
        size += change.amount
    missing = 0 if full_size is None else max(0, full_size - size)
    return losses[: max(0, len(losses) - missing)]


def _size_changes(down: Sequence[InstanceState], events: Sequence[KeyEvent]) -> Iterator[_Change]:
    states = {each.key: each.state for each in down if each.was_healthy or each.state != LOST}
    ttl_seconds = max((each.ttl_seconds for each in down if each.state == LOST), default=0)
    created_at: dict[bytes, float] = {}
    absent: dict[bytes, _Change] = {}
    started_at: dict[bytes, float] = {}
    # One transaction may create both the key and the record.
    for key, kind, seconds in sorted(events, key=lambda each: (each.seconds, each.kind != "start")):
        if kind == "start":
            started_at.setdefault(key, seconds)  # A further attempt adds no instance.
        elif kind == "put":
            if left := absent.pop(key, None):
                is_new = started_at.get(key, -math.inf) > left.seconds + _SETTLE_SECONDS
                yield left._replace(is_temporary=not is_new)
            created_at[key] = seconds
            yield _Change(started_at.pop(key, seconds), key, 1)
        elif kind == "expire":
            earliest = min(seconds, created_at.get(key, -math.inf) + _STARTUP_SECONDS)
            died_at = max(earliest, seconds - ttl_seconds - _EXPIRY_DELAY_SECONDS)
            absent[key] = _Change(died_at, key, -1)
        else:
            absent[key] = _Change(seconds, key, -1)
    for key, left in absent.items():
        if states.get(key, LOST) == LOST:  # One that fails or is in maintenance still exists.
            yield left._replace(is_loss=key in states)
