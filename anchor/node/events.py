"""What has happened to this node of late: for whoever watches it, and for its log.

Each event is said once, here, and goes both ways. The newest of each kind are kept, so that many
snapshots do not push the last election out.

Numbers rise from event to event, and from one start of the node to the next: the first one is the
time. So a listener that says which number it has seen last gets all that followed, whatever the
node went through meanwhile. If its number is yet to come, the clock was set back: it gets all.
"""

from __future__ import annotations

import logging
import time
from collections import deque
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Literal, NamedTuple, TypeAlias

from gevent.event import Event as Flag

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

Kind: TypeAlias = Literal["audit", "disk", "election", "membership", "node", "refusal", "snapshot"]
KINDS: tuple[Kind, ...] = ("audit", "disk", "election", "membership", "node", "refusal", "snapshot")
KEPT_OF_A_KIND = 200


class Event(NamedTuple):
    """Something that happened. ``facts`` are what a program may want to know of it."""

    number: int
    time: float
    kind: Kind
    message: str
    facts: Mapping[str, object]

    def document(self) -> dict[str, object]:
        """Give it ready for JSON."""
        moment = datetime.fromtimestamp(self.time, UTC).isoformat(timespec="milliseconds")
        return {
            "number": self.number,
            "time": moment.replace("+00:00", "Z"),
            "kind": self.kind,
            "message": self.message,
            **self.facts,
        }


class Events:
    """The events of one node. Everything here is for the hub's thread."""

    def __init__(self, clock: Callable[[], float] = time.time) -> None:
        self._clock = clock
        self.last_number = int(clock() * 1000)
        self.counts: dict[str, int] = dict.fromkeys(KINDS, 0)
        self._kept: dict[Kind, deque[Event]] = {
            kind: deque(maxlen=KEPT_OF_A_KIND) for kind in KINDS
        }
        self._news = Flag()
        self._ended = False

    def say(self, kind: Kind, message: str, level: int = logging.INFO, **facts: object) -> None:
        """Let everybody know, the log included. Never switches greenlets."""
        logging.getLogger(f"anchor.{kind}").log(level, "%s", message)
        self.last_number += 1
        self.counts[kind] += 1
        self._kept[kind].append(Event(self.last_number, self._clock(), kind, message, facts))
        news, self._news = self._news, Flag()
        news.set()

    def after(self, number: int) -> list[Event]:
        """All that are kept and came after this one, in order."""
        if number > self.last_number:
            number = 0
        found = [event for kept in self._kept.values() for event in kept if event.number > number]
        return sorted(found)

    def await_after(self, number: int, seconds: float) -> list[Event]:
        """The same, as soon as there is one; none if there was none for so long."""
        deadline = time.monotonic() + seconds
        while not (found := self.after(number)) and not self._ended:
            remaining = deadline - time.monotonic()
            if remaining <= 0:
                break
            self._news.wait(remaining)
        return found

    @property
    def has_ended(self) -> bool:
        """Whether there will be no more."""
        return self._ended

    def end(self) -> None:
        """Let go of all who wait: the node stops."""
        self._ended = True
        self._news.set()
