"""Lists sessions in the order of their numbers, which does not change between two pages."""

from __future__ import annotations

from heapq import heapify, heappop
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.commands import NUMBER_BYTES
from anchor.system.yielding import Yielder

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.fsm import SessionInfo, StateMachine


class ListedSession(NamedTuple):
    """A session and the number of its keys, which is None if the caller may not know it."""

    session: SessionInfo
    key_count: int | None


def sessions_from(machine: StateMachine, start: bytes) -> Iterator[ListedSession]:
    """Yield the sessions whose id is at least ``start``. Other greenlets run in between."""
    ids = [each for each in machine.session_ids() if each >= start]
    heapify(ids)  # a page needs only the first few, and sorting all would block the event loop
    yielder = Yielder()
    while ids:
        yielder.maybe_yield()
        session = machine.session(int.from_bytes(heappop(ids)[:NUMBER_BYTES], "big"))
        if session is not None:
            yield ListedSession(session, machine.session_key_count(session.id))
