"""Reads single changes of a history record, which may have 100,000, without decoding the others."""

from __future__ import annotations

from bisect import bisect_left
from itertools import accumulate
from typing import TYPE_CHECKING

from anchor.fsm.attribution import Stamp
from anchor.fsm.encoding.records import expiry_of
from anchor.fsm.errors import MalformedStateError
from anchor.fsm.mvcc.records import decode_layout, revoked_session, stamp_trailer
from anchor.fsm.mvcc.stamps import Stamps

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

STEP_CHANGES = 200
"""How many changes are decoded in one step."""

_CHANGE_BYTES = 200  # of the Python objects that may be created for a change
_DECODE_COST, _CHANGES_PER_COST = 4, 10


class HistoryRecord:
    """The changes from revision ``first`` to ``last``. ``charge`` is told the cost of each step.

    If the record is the end of a large session, it has that ``session`` and lists no changes.
    """

    def __init__(self, last: int, record: bytes, charge: Callable[[int], None]) -> None:
        self._record, self._charge = record, charge
        self.last, self.session = last, revoked_session(record)
        self.first, keys_at, key_sizes, previous_sizes, self._offsets = decode_layout(record)
        count = len(key_sizes)
        self.is_empty = not count and not self.session
        self.size_bytes = len(record) + _CHANGE_BYTES * count
        self._key_starts = [*accumulate(key_sizes, initial=keys_at)]
        self._previous_sizes = previous_sizes  # plus 1, or 0 if there is no previous record
        self._previous_starts = [self._key_starts[-1]]  # of every ``STEP_CHANGES``-th change
        self._indexes: dict[int, dict[bytes, int]] = {}  # of revisions whose keys are not sorted
        self._stamps: Stamps | None = None
        charge(_DECODE_COST + count // _CHANGES_PER_COST)

    def _key(self, index: int) -> bytes:
        return self._record[self._key_starts[index] : self._key_starts[index + 1]]

    def _span(self, first: int, last: int) -> range:
        """Return the indexes of the changes from one revision to another."""
        start = bisect_left(self._offsets, 2 * (first - self.first))
        return range(start, bisect_left(self._offsets, 2 * (last + 1 - self.first), start))

    def steps(self, first: int, last: int) -> Iterator[list[tuple[int, bytes]]]:
        """Yield the revisions and stored keys of the changes in a range, a few at a time."""
        span = self._span(first, last)
        record, starts, offsets, base = self._record, self._key_starts, self._offsets, self.first
        for begin in range(0, len(span), STEP_CHANGES):
            step = span[begin : begin + STEP_CHANGES]
            self._charge(len(step) // 2)
            yield [(base + offsets[at] // 2, record[starts[at] : starts[at + 1]]) for at in step]

    def change(self, stored_key: bytes, revision: int) -> tuple[bool, bytes | None]:
        """Return whether a change deleted its key, and the key's record before it."""
        index = self._find(stored_key, revision)
        return self._offsets[index] % 2 == 1, self._previous(index)

    def _find(self, stored_key: bytes, revision: int) -> int:
        span = self._span(revision, revision)
        index = span.start + bisect_left(span, stored_key, key=self._key)
        if index in span and self._key(index) == stored_key:  # The keys of a deletion are sorted.
            return index
        if revision not in self._indexes:
            keys = (key for step in self.steps(revision, revision) for _, key in step)
            self._indexes[revision] = dict(zip(keys, span, strict=True))
        if stored_key not in self._indexes[revision]:
            raise MalformedStateError(f"a change of revision {revision} is missing")
        return self._indexes[revision][stored_key]

    def _previous(self, index: int) -> bytes | None:
        size, starts = self._previous_sizes[index], self._previous_starts
        if not size:
            return None
        step = index // STEP_CHANGES
        for each in range(len(starts), step + 1):
            starts.append(
                starts[-1] + self._bytes_of((each - 1) * STEP_CHANGES, each * STEP_CHANGES)
            )
        start = starts[step] + self._bytes_of(step * STEP_CHANGES, index)
        return self._record[start : start + size - 1]

    def _bytes_of(self, start: int, end: int) -> int:
        """Return the size of the previous records of some changes."""
        sizes = self._previous_sizes[start:end]
        return sum(sizes) - len(sizes) + sizes.count(0)

    def stamp(self, revision: int, previous: bytes | None) -> Stamp:
        """Return the stamp of a revision, given the previous record of one of its changes."""
        if self._stamps is None:
            trailer = stamp_trailer(self._record)
            if not trailer:
                return Stamp()
            self._stamps = Stamps(trailer, self.last)
            self._charge(_DECODE_COST + len(trailer) // _CHANGES_PER_COST)
        stamps = self._stamps
        if stamps.is_expiry(revision):
            return stamps.of_expiry(expiry_of(previous or b"").session)
        return stamps.of_command(revision)
