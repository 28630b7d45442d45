"""The node's recent events, for ``/events`` and for the log.

The newest events of each kind are kept separately, so that many snapshots do not evict the last
election.

Event numbers increase, even across restarts, because they start at the current time in
milliseconds. A client that passes the last number it has seen therefore gets all later events. If
that number is in the future, the clock was set back, and the client gets all events.
"""

from __future__ import annotations

import logging
import time
from collections import deque
from typing import TYPE_CHECKING, Literal, NamedTuple, get_args

from gevent.event import Event as Flag

from anchor.conventions.points import format_time

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

Kind = Literal["audit", "disk", "election", "login", "membership", "node", "refusal", "snapshot"]
KINDS: tuple[Kind, ...] = get_args(Kind)
MAX_EVENTS_PER_KIND = 200


class Event(NamedTuple):
    """One event. ``fields`` holds its machine-readable fields."""

    number: int
    time: float
    kind: Kind
    message: str
    fields: Mapping[str, object]

    def to_json(self) -> dict[str, object]:
        """Return the event ready for JSON."""
        return {
            "number": self.number,
            "time": format_time(self.time, "milliseconds"),
            "kind": self.kind,
            "message": self.message,
            **self.fields,
        }


class Events:
    """The event log of one node. Use it only on the event loop's thread."""

    def __init__(self, clock: Callable[[], float] = time.time) -> None:
        self._clock = clock
        self.last_number = int(clock() * 1000)
        self.counts: dict[str, int] = dict.fromkeys(KINDS, 0)
        self._by_kind: dict[Kind, deque[Event]] = {
            kind: deque(maxlen=MAX_EVENTS_PER_KIND) for kind in KINDS
        }
        self._changed = Flag()
        self._ended = False
        self._audit_join: Callable[[str, str, str], None] = lambda _id, _address, _action: None

    def audit_joins_with(self, audit: Callable[[str, str, str], None]) -> None:
        """Pass the arguments of each later ``report_join`` to this function."""
        self._audit_join = audit

    def report_join(self, member_id: str, peer_address: str, action: str) -> None:
        """Record in the audit log, if there is one, that a member has joined or moved."""
        self._audit_join(member_id, peer_address, action)

    def emit(self, kind: Kind, message: str, level: int = logging.INFO, **fields: object) -> None:
        """Record an event, log it and wake its subscribers. Never switches greenlets."""
        logging.getLogger(f"anchor.{kind}").log(level, "%s", message)
        self.publish(kind, message, fields)

    def publish(self, kind: Kind, message: str, fields: Mapping[str, object]) -> None:
        """Like ``emit``, for an event that the caller has logged."""
        self.last_number += 1
        self.counts[kind] += 1
        self._by_kind[kind].append(Event(self.last_number, self._clock(), kind, message, fields))
        changed, self._changed = self._changed, Flag()
        changed.set()

    def after(self, number: int) -> list[Event]:
        """Return the retained events after this number, in order."""
        if number > self.last_number:
            number = 0
        found = [
            event
            for retained in self._by_kind.values()
            for event in retained
            if event.number > number
        ]
        return sorted(found)

    def await_after(self, number: int, seconds: float) -> list[Event]:
        """Like ``after``, but wait up to ``seconds`` for an event if there is none."""
        deadline = time.monotonic() + seconds
        while not (found := self.after(number)) and not self._ended:
            remaining = deadline - time.monotonic()
            if remaining <= 0:
                break
            self._changed.wait(remaining)
        return found

    @property
    def has_ended(self) -> bool:
        """Whether the node is stopping, so that no more events will come."""
        return self._ended

    def end(self) -> None:
        """Release all subscribers, because the node is stopping."""
        self._ended = True
        self._changed.set()
