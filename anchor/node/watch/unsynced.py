"""Sends clients that are behind the changes they lack, read from the history once for all.

Many may be behind, and each for long: because its client takes next to nothing, or comes back with
thousands of others. So

- what one needs is made once for all who are there, with a turn for everybody else after each;
- nobody holds it while a client takes nothing. The latest are kept here, up to KEPT_BYTES; what had
  to make room is made again once its client takes more. That gives the same bytes, as the past does
  not change; it may only be forgotten.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypeAlias

from gevent.lock import BoundedSemaphore

from anchor.system.time_slice import TimeSlice
from anchor.system.yielding import Turns, give_way

if TYPE_CHECKING:
    from types import TracebackType

    from anchor.fsm import Change
    from anchor.node.watch.fan_out import Format, Scope

KEPT_BYTES = 16 << 20
_OVERHEAD_BYTES = 500
_MIN_KEPT_PARTS = 3  # however large they are: encoding a large transaction again is expensive

_Place: TypeAlias = "tuple[Scope, Format, int]"


class Part(NamedTuple):
    """All that is told, behind a place, up to a revision."""

    payload: bytes
    revision: int


class Past(Protocol):
    """What :class:`anchor.node.watch.fan_out.Watches` knows of it."""

    def changes_after(self, revision: int, scope: Scope) -> tuple[list[Change], int]: ...


class Parts:
    """Gives the parts of the past. Use ``with`` while behind: then the latest are kept."""

    def __init__(self, watches: Past) -> None:
        self._watches = watches
        self.sending_time = TimeSlice()  # shared by the clients that are sent large parts
        self._kept: OrderedDict[tuple[_Place, int], Part] = OrderedDict()
        self._newest: dict[_Place, int] = {}  # the revision of the part that was kept last
        self._kept_bytes = 0
        self._turn = BoundedSemaphore(1)
        self._users = 0

    def __enter__(self) -> None:
        self._users += 1

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._users -= 1
        if not self._users:
            self._kept.clear()
            self._newest.clear()
            self._kept_bytes = 0

    def take_turn(self) -> None:
        """Let everybody else have a turn, and those who are behind only one after the other."""
        with self._turn:
            give_way()

    def after(self, place: _Place, revision: int | None = None) -> Part:
        """Give what is told next there, up to a certain revision if one is given.

        Raises Compacted.
        """
        found = self._find(place, revision)
        if found is not None:
            return found
        with self._turn:
            found = self._find(place, revision)  # another may have made it meanwhile
            if found is None:
                found = self._make(place, revision)
                self.keep(place, found)
                give_way()
        return found

    def has(self, place: _Place, revision: int) -> bool:
        """Return whether this part is in the cache."""
        return (place, revision) in self._kept

    def keep(self, place: _Place, part: Part) -> None:
        """Have a part here for whoever needs it next."""
        self._newest[place] = part.revision
        if self._find(place, part.revision) is not None:
            return
        self._kept[place, part.revision] = part
        self._kept_bytes += _weight_of(part)
        while self._kept_bytes > KEPT_BYTES and len(self._kept) > 1:
            (oldest, revision), dropped = self._kept.popitem(last=False)
            self._kept_bytes -= _weight_of(dropped)
            if self._newest.get(oldest) == revision:
                del self._newest[oldest]

    def _find(self, place: _Place, revision: int | None) -> Part | None:
        key = place, self._newest.get(place, -1) if revision is None else revision
        part = self._kept.get(key)
        if part is not None:
            self._kept.move_to_end(key)
        return part

    def _make(self, place: _Place, revision: int | None) -> Part:
        scope, form, after = place
        turns = Turns()
        changes, reached = self._watches.changes_after(after, scope)
        if revision is not None:
            while reached < revision:
                turns.take_turns()
                more, reached = self._watches.changes_after(reached, scope)
                changes += more
            changes = [change for change in changes if change[0] <= revision]
            reached = revision
        pieces = []
        for piece in form.changes(changes):
            if piece:
                pieces.append(piece)
            else:
                turns.take_turns()
        return Part(b"".join(pieces), reached)


def _weight_of(part: Part) -> int:
    return min(len(part.payload), KEPT_BYTES // (_MIN_KEPT_PARTS + 1)) + _OVERHEAD_BYTES
