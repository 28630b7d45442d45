"""Counts the keys of a range at a revision, with :mod:`anchor.fsm.mvcc.key_counts`.

The count at an older revision is the current count, corrected by the changes since. A query is a
generator that yields after each short step, and entries may be applied between two steps.
"""

from __future__ import annotations

from time import perf_counter
from typing import TYPE_CHECKING

import gevent

from anchor.event_loop import aligned_timers
from anchor.event_loop.yielding import YIELD_INTERVAL_SECONDS
from anchor.fsm import KEY_PREFIX
from anchor.fsm.mvcc.key_counts import END_OF_KEYS, Scanned
from anchor.fsm.queries import old_listing
from anchor.fsm.transaction import common_prefix
from anchor.node.reads.snapshot import is_distant

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from anchor.fsm import ChangedKeys, KeyRange, StateMachine


type Steps[T] = Generator[None, None, T]
type ReadKeys = Callable[[bytes, bytes, int], tuple[list[bytes], bool]]
"""Reads the machine's stored keys, as :func:`anchor.storage.state.view.scan_keys` does."""

# The background task works for a millisecond at a time. It then pauses, for longer if entries are
# being applied, so that it takes 1% of the time from writes.
CHECK_SECONDS, IDLE_PAUSE_SECONDS, BUSY_PAUSE_SECONDS = 0.2, 0.001, 0.1

KEEP_CHANGES_SECONDS = 30.0
"""The changes since a revision stay in memory for at least this long after a page has used them."""

# One step of a count reads the history this many times at most, for about a millisecond each. The
# count gives up after this many steps that have read less than was written meanwhile.
MAX_READS_PER_STEP, MAX_LAGGING_STEPS = 8, 10


class RangeCounter:
    """Answers queries from the count index of a state machine, which must have revisions."""

    def __init__(self, machine: StateMachine, read_keys: ReadKeys) -> None:
        self._machine = machine
        self._read_keys = read_keys

    def needs_long_scan(self, key_range: KeyRange, revision: int) -> bool:
        """Return whether ``count`` would begin a scan that the keys' chains may save."""
        machine = self._machine
        is_far = machine.compacted <= revision <= machine.revision - old_listing.MIN_REVISIONS
        return is_far and self.changed_keys(key_range, revision).begun_to == revision

    def count(self, key_range: KeyRange, revision: int) -> Steps[int | None]:
        """Return the number of keys in a range that is not reversed, or None if it needs a scan.

        That is so if the revision is gone, if a large session with keys nearby has ended since, or
        if the changes since then grow too fast or do not stay in the cache.
        """
        machine, (start, end) = self._machine, _stored(key_range)
        seen, read_to, lagging_steps = machine.revision, revision, 0
        while machine.can_read(revision) and lagging_steps < MAX_LAGGING_STEPS:
            count = machine.counts.count(start, end, self.scan)
            if count is not None:
                if self._is_recent(revision):
                    return count + self._recent_net_deletions(start, end, revision)
                changed = self.changed_keys(key_range, revision)
                if changed.read_to < read_to:  # It was evicted, which could happen again and again.
                    return None
                # A step tries to read more than was written since the last one, so that this ends.
                due, is_current = changed.read_to + machine.revision - seen, False
                for _ in range(MAX_READS_PER_STEP):
                    is_current = machine.read_changes(changed)
                    if is_current or changed.read_to > due or machine.revision == seen:
                        break
                else:
                    lagging_steps += 1
                if changed.revoked:
                    return None
                if is_current:
                    return count + changed.net_deletions(start, end)
                read_to = changed.read_to
                del changed  # A request that waits holds nothing.
            seen = machine.revision
            yield
        return None

    def start_of_last(self, key_range: KeyRange, revision: int, keys: int) -> Steps[bytes]:
        """Estimate where the last ``keys`` keys of a range begin. The range is not reversed."""
        machine, (start, end) = self._machine, _stored(key_range)
        while (found := machine.counts.start_of_last(start, end, keys, self.scan)) is None:
            yield
        if revision >= machine.compacted and not self._is_recent(revision):
            # Any number of keys may have been deleted since.
            found = max(found, self.changed_keys(key_range, revision).preceding(end, 2 * keys))
        return found[len(KEY_PREFIX) :]

    def _is_recent(self, revision: int) -> bool:
        """Return whether the changes since a revision are best read from memory."""
        machine = self._machine
        is_in_memory = revision >= machine.recent.since
        return is_in_memory and not is_distant(revision, machine.revision, machine.compacted)

    def _recent_net_deletions(self, start: bytes, end: bytes, revision: int) -> int:
        return sum(
            (after is None) - (before is None)
            for _, _, after, before in self._machine.recent.within(revision, start, end)
        )

    def changed_keys(self, key_range: KeyRange, revision: int) -> ChangedKeys:
        """Return the range's changes since a revision, as far as they were read."""
        prefix = common_prefix(key_range[0], key_range[1] or b"")
        return self._machine.changed_keys.since(revision, KEY_PREFIX + prefix)

    def scan(self, start: bytes, end: bytes, limit: int) -> Scanned:
        """Count the first live keys from the stored key ``start`` until ``end``, for the index."""
        machine = self._machine
        machine.flush()
        keys, is_complete = self._read_keys(start, end, limit + 1)
        gap = None if is_complete else (keys[-2], keys.pop())
        if not machine.revocations:
            return Scanned(len(keys), gap)
        records = machine.get_records([key[len(KEY_PREFIX) :] for key in keys])
        return Scanned(len(keys) - records.count(None), gap)

    def maintain(self, is_serving: Callable[[], bool]) -> None:
        """Build the index and keep its buckets small, so that no request has to. Never returns."""
        machine, discard_at = self._machine, 0.0
        while True:
            applied_index = machine.applied_index
            gevent.sleep(aligned_timers.until(CHECK_SECONDS))
            if perf_counter() >= discard_at:
                machine.changed_keys.discard_unused()
                discard_at = perf_counter() + KEEP_CHANGES_SECONDS
            while machine.revision and machine.counts.needs_refining and is_serving():
                is_idle = applied_index == machine.applied_index
                applied_index = machine.applied_index
                deadline = perf_counter() + YIELD_INTERVAL_SECONDS
                while machine.counts.refine(self.scan) and perf_counter() < deadline:
                    pass
                gevent.sleep(IDLE_PAUSE_SECONDS if is_idle else BUSY_PAUSE_SECONDS)


def _stored(key_range: KeyRange) -> tuple[bytes, bytes]:
    start, end = key_range
    return KEY_PREFIX + start, END_OF_KEYS if end is None else KEY_PREFIX + end
