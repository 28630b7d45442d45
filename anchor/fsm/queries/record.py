"""Reads single changes of a history record, which may have 100,000, without decoding the others.

A chain reads one change of each record that it visits, so nothing is decoded in advance.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from functools import cached_property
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

_CHANGE_BYTES = 50  # of the Python objects that may be created for a change
_DECODE_COST, _SUMMED_PER_COST = 4, 40  # in the microseconds of ``HistorySource.charge``


class HistoryRecord:
    """The changes from revision ``first`` to ``last``. ``charge`` receives the cost of each step.

    If the record is the end of a large session, it has that ``session`` and lists no changes.
    """

    def __init__(self, last: int, record: bytes, charge: Callable[[int], None]) -> None:
        self._record, self._charge = record, charge
        self.last, self.session = last, revoked_session(record)
        layout = decode_layout(record)
        self.first, self._keys_at, self._key_sizes, self._previous_sizes, self._offsets = layout
        count = len(self._offsets)
        self.is_empty = not count and not self.session
        self.size_bytes = len(record) + _CHANGE_BYTES * count
        self._keys_end = self._keys_at + sum(self._key_sizes)
        self._previous_starts = [self._keys_end]  # of every ``STEP_CHANGES``-th change
        self._indexes: dict[int, dict[bytes, int]] = {}  # of revisions whose keys are not sorted
        self._stamps: Stamps | None = None
        charge(_DECODE_COST + 2 * count // _SUMMED_PER_COST)

    @cached_property
    def _key_starts(self) -> list[int]:
        self._charge(2 * len(self._offsets) // _SUMMED_PER_COST)
        return [*accumulate(self._key_sizes, initial=self._keys_at)]

    def _key(self, index: int) -> bytes:
        return self._record[self._key_starts[index] : self._key_starts[index + 1]]

    def _span(self, first: int, last: int) -> range:
        """Return the indexes of the changes from one revision to another."""
        start = bisect_left(self._offsets, 2 * (first - self.first))
        return range(start, bisect_left(self._offsets, 2 * (last + 1 - self.first), start))

    def steps(self, first: int, last: int, prefix: bytes) -> Iterator[list[tuple[int, bytes]]]:
        """Yield the revisions and stored keys of the changes in a range, a few at a time.

        Those whose keys do not begin with ``prefix`` may be omitted.
        """
        record, offsets, base = self._record, self._offsets, self.first
        if record.find(prefix, self._keys_at, self._keys_end) < 0:
            return
        span, starts = self._span(first, last), self._key_starts
        for begin in range(0, len(span), STEP_CHANGES):
            step = self._containing(prefix, span[begin : begin + STEP_CHANGES])
            self._charge(_DECODE_COST + len(step))
            yield [(base + offsets[at] // 2, record[starts[at] : starts[at + 1]]) for at in step]

    def _containing(self, text: bytes, step: range) -> range | list[int]:
        """Narrow down some changes to those whose keys contain a text, if they are few."""
        record, starts, found = self._record, self._key_starts, []
        start, end = starts[step.start], starts[step.stop]
        if 4 * record.count(text, start, end) > len(step):
            return step
        while (offset := record.find(text, start, end)) >= 0:
            found.append(bisect_right(starts, offset) - 1)
            start = starts[found[-1] + 1]
        return found

    def change(self, stored_key: bytes, revision: int) -> tuple[bool, bytes | None]:
        """Return whether a change deleted its key, and the key's record before it."""
        index = self._find(stored_key, revision)
        return self._offsets[index] % 2 == 1, self._previous(index)

    def _find(self, stored_key: bytes, revision: int) -> int:
        span = self._span(revision, revision)
        if len(span) == 1 and self._key_sizes[span.start] == len(stored_key):
            return span.start
        index = span.start + bisect_left(span, stored_key, key=self._key)
        if index in span and self._key(index) == stored_key:  # The keys of a deletion are sorted.
            return index
        if revision not in self._indexes:
            keys = (key for step in self.steps(revision, revision, b"") for _, key in step)
            self._indexes[revision] = dict(zip(keys, span, strict=True))
        if stored_key not in self._indexes[revision]:
            raise MalformedStateError(f"a change of revision {revision} is missing")
        return self._indexes[revision][stored_key]

    def _previous(self, index: int) -> bytes | None:
        size, starts = self._previous_sizes[index], self._previous_starts
        if not size:
            return None
        step = index // STEP_CHANGES
        for begin in range((len(starts) - 1) * STEP_CHANGES, step * STEP_CHANGES, STEP_CHANGES):
            starts.append(starts[-1] + self._bytes_of(begin, begin + STEP_CHANGES))
        start = starts[step] + self._bytes_of(step * STEP_CHANGES, index)
        return self._record[start : start + size - 1]

    def _bytes_of(self, start: int, end: int) -> int:
        """Return the size of the previous records of some changes."""
        sizes = [*self._previous_sizes[start:end]]  # each plus 1, or 0 if there is no record
        return sum(sizes) - len(sizes) + sizes.count(0)

    def stamp(self, revision: int, previous: bytes | None) -> Stamp:
        """Return the stamp of a revision, given the previous record of one of its changes."""
        if self._stamps is None:
            trailer = stamp_trailer(self._record)
            if not trailer:
                return Stamp()
            self._stamps = Stamps(trailer, self.last)
            self._charge(_DECODE_COST + len(trailer) // _SUMMED_PER_COST)
        if self._stamps.is_expiry(revision):
            return self._stamps.of_expiry(expiry_of(previous or b"").session)
        return self._stamps.of_command(revision)
