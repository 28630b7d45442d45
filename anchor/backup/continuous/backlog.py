"""The applied entries that are not archived yet: how long they have waited, and their content.

Applying an entry does no work for the archive. Instead the state machine is sampled a few times a
second. These *samples* date the entries, and give the revision and digest at which a segment can
end.
"""

from __future__ import annotations

import math
import time
from bisect import bisect_right
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from anchor.backup.segments import pack_entries
from anchor.backup.survey import Head
from anchor.event_loop.yielding import yield_to_loop

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm import StateMachine
    from anchor.storage import RocksLog

MAX_MARKS = 1024
SLICE_ENTRIES, SLICE_BYTES = 500, 1 << 20  # reading this much takes about 1 ms

_LOG_INDEX = attrgetter("log_index")


class StateSample(NamedTuple):
    """The state machine at one entry. ``seen_at`` dates the entries since the previous sample."""

    log_index: int
    revision: int
    digest: bytes
    changed_index: int  # no later entry has changed the users, members or number of sessions
    seen_at: float


class Cut(NamedTuple):
    """Packed entries up to ``head``. ``digest`` is empty unless they end at a sample."""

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
        self._samples: list[StateSample] = []
        self.initial_revision = machine.revision
        self._counters = machine.access_version, machine.session_count

    @property
    def dropped_index(self) -> int:
        """The last entry that the log no longer has."""
        return self._log.first_index() - 1

    def sample(self) -> StateSample:
        """Sample the state machine, and return the newest sample. Takes about 1 µs."""
        machine, samples = self._machine, self._samples
        index = machine.applied_index
        if samples and samples[-1].log_index == index:
            return samples[-1]
        changed_index = max(
            machine.configuration_index, samples[-1].changed_index if samples else 0
        )
        earlier, self._counters = self._counters, (machine.access_version, machine.session_count)
        # After a snapshot was installed, the change may be arbitrarily old.
        if samples and self._counters != earlier and samples[-1].log_index >= self.dropped_index:
            changed_index = index
        if len(samples) >= MAX_MARKS:
            pairs = zip(samples[1::2], samples[2::2], strict=False)
            samples[1:-1] = [later._replace(seen_at=first.seen_at) for first, later in pairs]
        samples.append(
            StateSample(index, machine.revision, machine.digest, changed_index, self._clock())
        )
        return samples[-1]

    def release(self, head: Head) -> None:
        """Forget the archived samples, except for the last one."""
        del self._samples[: max(0, self._count_until(head.log_index) - 1)]

    def contradicts(self, head: Head) -> bool:
        """Return whether this node's history has another revision at the head.

        A recovery or a rollback reuses log indexes, and a recovery makes the revision jump ahead.
        """
        later = self._samples[self._count_until(head.log_index - 1) :]
        if later and later[0].revision < head.revision:
            return True
        return head.is_exact and self._revision_until(head.log_index) > head.revision

    def entry_age_seconds(self, head: Head) -> float:
        """Return how long the oldest entry after the head has waited; -inf if there is none."""
        waiting = self._samples[self._count_until(head.log_index) :]
        return self._clock() - waiting[0].seen_at if waiting else -math.inf

    def change_age_seconds(self, head: Head) -> float:
        """Like ``entry_age_seconds``, but ignore entries that change nothing."""
        for sample in self._samples[self._count_until(head.log_index) :]:
            if sample.revision > head.revision or sample.changed_index > head.log_index:
                return self._clock() - sample.seen_at
        return -math.inf

    def cut(self, after: Head, max_bytes: int) -> Cut | None:
        """Read applied entries for one segment; None if the log does not have the next one.

        The segment ends at a sample, unless none lies in its second half. Blocks this greenlet.
        """
        newest = self.sample()
        chunks: list[bytes] = []
        index, size_bytes, yield_at = after.log_index, 0, (after.log_index, 0)
        while self.dropped_index <= index < newest.log_index:
            target = min(self._samples[self._count_until(index)], newest)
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
        return bisect_right(self._samples, index, key=_LOG_INDEX)

    def _revision_until(self, index: int) -> int:
        """Return a lower bound on the revision at an entry."""
        count = self._count_until(index)
        return self._samples[count - 1].revision if count else 0
