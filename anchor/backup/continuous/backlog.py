"""The applied entries that are not archived yet: how long they have waited, and their content.

Applying an entry does no work for the archive. Instead the state machine is sampled a few times a
second. These *marks* date the entries, and give the revision and digest at which a segment can end.
"""

from __future__ import annotations

import math
import time
from bisect import bisect_right
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from anchor.backup.segments import pack_entries
from anchor.backup.timelines import Head
from anchor.event_loop.yielding import yield_to_loop

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm import StateMachine
    from anchor.storage import RocksLog

MAX_MARKS = 1024
SLICE_ENTRIES, SLICE_BYTES = 500, 1 << 20  # reading this much takes about 1 ms

_LOG_INDEX = attrgetter("log_index")


class Mark(NamedTuple):
    """The state machine at one entry. ``seen_at`` dates the entries since the previous mark."""

    log_index: int
    revision: int
    digest: bytes
    changed_index: int  # no later entry has changed the users, members or number of sessions
    seen_at: float


class Cut(NamedTuple):
    """Packed entries up to ``head``. ``digest`` is empty unless they end at a mark."""

    chunks: list[bytes]
    head: Head
    digest: bytes


class Backlog:
    """Describes and reads the entries after a given head."""

    def __init__(
        self, machine: StateMachine, log: RocksLog, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._machine = machine
        self._log = log
        self._clock = clock
        self._marks: list[Mark] = []
        self.initial_revision = machine.revision
        self._counters = machine.access_version, machine.session_count

    @property
    def dropped_index(self) -> int:
        """The last entry that the log no longer has."""
        return self._log.first_index() - 1

    def mark(self) -> Mark:
        """Sample the state machine, and return the newest mark. Takes about 1 µs."""
        machine, marks = self._machine, self._marks
        index = machine.applied_index
        if marks and marks[-1].log_index == index:
            return marks[-1]
        changed_index = max(machine.configuration_index, marks[-1].changed_index if marks else 0)
        earlier, self._counters = self._counters, (machine.access_version, machine.session_count)
        # After a snapshot was installed, the change may be arbitrarily old.
        if marks and self._counters != earlier and marks[-1].log_index >= self.dropped_index:
            changed_index = index
        if len(marks) >= MAX_MARKS:
            pairs = zip(marks[1::2], marks[2::2], strict=False)
            marks[1:-1] = [later._replace(seen_at=first.seen_at) for first, later in pairs]
        marks.append(Mark(index, machine.revision, machine.digest, changed_index, self._clock()))
        return marks[-1]

    def release(self, head: Head) -> None:
        """Forget the archived marks, except for the last one."""
        del self._marks[: max(0, self._count_until(head.log_index) - 1)]

    def contradicts(self, head: Head) -> bool:
        """Return whether this node's history has another revision at the head.

        A recovery or a rollback reuses log indexes, and a recovery makes the revision jump ahead.
        """
        later = self._marks[self._count_until(head.log_index - 1) :]
        if later and later[0].revision < head.revision:
            return True
        return head.is_exact and self._revision_until(head.log_index) > head.revision

    def entry_age_seconds(self, head: Head) -> float:
        """Return how long the oldest entry after the head has waited; -inf if there is none."""
        waiting = self._marks[self._count_until(head.log_index) :]
        return self._clock() - waiting[0].seen_at if waiting else -math.inf

    def change_age_seconds(self, head: Head) -> float:
        """Like ``entry_age_seconds``, but ignore entries that change nothing."""
        for mark in self._marks[self._count_until(head.log_index) :]:
            if mark.revision > head.revision or mark.changed_index > head.log_index:
                return self._clock() - mark.seen_at
        return -math.inf

    def cut(self, after: Head, max_bytes: int) -> Cut | None:
        """Read applied entries for one segment; None if the log does not have the next one.

        The segment ends at a mark, unless none lies in its second half. Blocks this greenlet.
        """
        newest = self.mark()
        chunks: list[bytes] = []
        index, size_bytes, yield_at = after.log_index, 0, (after.log_index, 0)
        while self.dropped_index <= index < newest.log_index:
            target = min(self._marks[self._count_until(index)], newest)
            high = min(target.log_index, index + SLICE_ENTRIES)
            entries = self._log.entries(index + 1, high, min(SLICE_BYTES, max_bytes - size_bytes))
            chunks.append(pack_entries(entries))
            index, size_bytes = entries[-1].index, size_bytes + len(chunks[-1])
            if index == target.log_index and (target == newest or size_bytes >= max_bytes // 2):
                return Cut(chunks, Head(index, target.revision), target.digest)
            if size_bytes >= max_bytes:
                break
            if index - yield_at[0] >= SLICE_ENTRIES or size_bytes - yield_at[1] >= SLICE_BYTES // 2:
                yield_at = index, size_bytes
                yield_to_loop()
        head = Head(index, max(after.revision, self._revision_until(index)), is_exact=False)
        return Cut(chunks, head, b"") if chunks else None

    def _count_until(self, index: int) -> int:
        return bisect_right(self._marks, index, key=_LOG_INDEX)

    def _revision_until(self, index: int) -> int:
        """Return a lower bound on the revision at an entry."""
        count = self._count_until(index)
        return self._marks[count - 1].revision if count else 0
