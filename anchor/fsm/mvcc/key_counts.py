"""The count index, which counts the keys of a range without reading the range.

Theory of operation
===================

The index divides the stored keys into *buckets* of about ``BUCKET_KEYS`` keys. It keeps only the
boundary at which each bucket begins and the number of live keys in it. A creation or deletion
changes one number. The index is local to a member, and no stored state depends on it.

To count a range, the index first makes both ends of the range boundaries, which scans part of one
bucket for each. The count is then a sum. The new boundaries stay, so counting the same range again
reads nothing. When boundaries have accumulated, small neighbouring buckets are merged.

The size of a bucket may be *unknown*. After a start, one such bucket covers all keys. A count scans
the unknown buckets within its range, and ``refine`` scans unknown and overgrown buckets in the
background. The end of a large session hides its keys at once, which makes their buckets unknown
again; purging them later changes no count. Every step reads the current state and updates the
index without yielding, so a size is either unknown or exact, whatever is applied between two steps.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.encoding.records import KEY_PREFIX
from anchor.fsm.mvcc.weighted_keys import WeightedKeys

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.fsm.mvcc.records import Change

BUCKET_KEYS, MAX_BUCKET_KEYS = 64, 256
SPARE_BOUNDARIES = 1024
"""Buckets are merged when their number has doubled since the last time, plus this many."""

MERGE_STEP_BUCKETS = 256

END_OF_KEYS = bytes((KEY_PREFIX[0] + 1,))

# The size of an unknown bucket. Creations and deletions change it like any other, but it stays far
# above every real count, as does each sum that includes it.
_UNKNOWN = 1 << 56
_MAX_KNOWN = _UNKNOWN // 2


class Scanned(NamedTuple):
    """The number of live keys in the first part of a range.

    ``gap`` has the last stored key of that part and the next one, or is None if the part is the
    whole range.
    """

    live_keys: int
    gap: tuple[bytes, bytes] | None = None


type ScanKeys = Callable[[bytes, bytes, int], Scanned]
"""Scans the current stored keys from a start until an end: at least one, and at most a limit."""


class KeyCounts:
    """The number of live keys between sparse boundaries. All keys are stored keys."""

    def __init__(self) -> None:
        self._buckets = WeightedKeys()
        self._buckets.put(KEY_PREFIX, _UNKNOWN)
        self._buckets.put(END_OF_KEYS, 0)
        self._has_overgrown = True  # whether ``refine`` must make another pass
        self._refine_from: bytes | None = None  # None between two passes
        self._merge_from = KEY_PREFIX
        self._max_boundaries = SPARE_BOUNDARIES

    def __len__(self) -> int:
        """Return the number of boundaries."""
        return len(self._buckets)

    def update(self, entries: Iterable[tuple[list[Change], int]]) -> None:
        """Count the creations and deletions of applied entries."""
        for changes, _ in entries:
            for _, stored_key, after, before in changes:
                if before is None:
                    if self._buckets.add_to_floor(stored_key, 1) > MAX_BUCKET_KEYS:
                        self._has_overgrown = True
                elif after is None:
                    self._buckets.add_to_floor(stored_key, -1)

    def forget(self, start: bytes, end: bytes) -> None:
        """Make the buckets of a range unknown, because its keys changed without an ``update``."""
        bucket_start, _ = self._buckets.floor(start)
        self._buckets.fill(bucket_start, end, _UNKNOWN)
        self._has_overgrown = True

    def count(self, start: bytes, end: bytes, scan: ScanKeys) -> int | None:
        """Return the number of keys in a range, or None after a step towards that."""
        self._merge_some()
        if not (self._cut(start, scan) and self._cut(end, scan)):
            return None
        total = self._buckets.total(start, end)
        if total <= _MAX_KNOWN:
            return total
        self._split(self._buckets.first_heavier(start, _MAX_KNOWN) or start, scan)
        return None

    def start_of_last(self, start: bytes, end: bytes, keys: int, scan: ScanKeys) -> bytes | None:
        """Return where the last ``keys`` keys of a range begin, or None after a step towards that.

        That is ``start`` if the range has no more keys.
        """
        self._merge_some()
        if not (self._cut(start, scan) and self._cut(end, scan)):
            return None
        buckets = self._buckets
        if buckets.total(start, end) <= keys:
            return start

        def size_of_last(count: int) -> int:
            return buckets.total(buckets.preceding(end, count), end)

        enough = 1
        while size_of_last(enough) < keys:
            enough *= 2
        first = buckets.preceding(end, bisect_left(range(enough), keys, key=size_of_last))
        surplus = buckets.total(first, end) - keys
        if not surplus:
            return first
        self._split(first, scan, min(surplus, BUCKET_KEYS))
        return None

    @property
    def needs_refining(self) -> bool:
        """Whether a bucket may be unknown or overgrown."""
        return self._has_overgrown or self._refine_from is not None

    def refine(self, scan: ScanKeys) -> bool:
        """Take one step towards buckets that are all known and small. Return ``needs_refining``."""
        self._merge_some()
        if self._refine_from is None:
            self._refine_from, self._has_overgrown = KEY_PREFIX, False
        self._refine_from = self._buckets.first_heavier(self._refine_from, MAX_BUCKET_KEYS)
        if self._refine_from is not None:
            self._split(self._refine_from, scan)
        return self.needs_refining

    def _cut(self, key: bytes, scan: ScanKeys) -> bool:
        """Make a key a boundary. Return False if that needs another step."""
        start, size = self._buckets.floor(key)
        if start == key:
            return True
        if size > MAX_BUCKET_KEYS:  # The range may be much shorter than the bucket.
            self._buckets.put(start, _UNKNOWN)
            self._buckets.put(key, _UNKNOWN)
            self._has_overgrown = True
            return True
        scanned, gap = scan(start, key, MAX_BUCKET_KEYS) if size else Scanned(0)
        self._buckets.put(start, scanned)
        self._buckets.put(key if gap is None else _separator(*gap), size - scanned)
        return gap is None

    def _split(self, start: bytes, scan: ScanKeys, limit: int = 0) -> None:
        """Make a known bucket of the first keys of the bucket that begins at ``start``."""
        (_, size), (end, _) = self._buckets.following(start, 2)
        scanned, gap = scan(start, end, limit or BUCKET_KEYS)
        self._buckets.put(start, scanned)
        if gap is not None:
            self._buckets.put(_separator(*gap), size - scanned)

    def _merge_some(self) -> None:
        """If there are too many boundaries, merge the small buckets among the next few hundred."""
        buckets = self._buckets
        if self._merge_from == KEY_PREFIX and len(buckets) <= self._max_boundaries:
            return
        (start, size), *others = buckets.following(self._merge_from, MERGE_STEP_BUCKETS)
        for key, other in others:
            are_unknown = min(size, other) > _MAX_KNOWN
            if key != END_OF_KEYS and (are_unknown or size + other <= BUCKET_KEYS):
                size = _UNKNOWN if are_unknown else size + other
                buckets.remove(key)
                buckets.put(start, size)
            else:
                start, size = key, other
        if start == END_OF_KEYS:
            start, self._max_boundaries = KEY_PREFIX, 2 * len(buckets) + SPARE_BOUNDARIES
        self._merge_from = start


def _separator(last: bytes, following: bytes) -> bytes:
    """Return the shortest key after ``last`` that is not after ``following``."""
    shared = 0
    while shared < len(last) and last[shared] == following[shared]:
        shared += 1
    return following[: shared + 1]
