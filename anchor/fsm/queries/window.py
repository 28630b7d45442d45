"""The part of a query's results that one search has found, and the pages that are cut from it."""

from __future__ import annotations

from bisect import bisect_left
from collections import OrderedDict
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Hashable, Iterator


type Position = tuple[int, bytes]
"""A revision and a stored key. Positions sort as changes do."""

PAGE_BYTES = 1 << 20
"""A page ends once it has this many bytes of keys, values and messages."""

WINDOW_BYTES = 2 << 20
"""A search for any page but the first keeps this many bytes of positions, about 20,000."""

MAX_CACHED_WINDOWS = 4

_POSITION_BYTES = 96  # of the Python objects
_FIRST_BATCH = 16


class Page[T](NamedTuple):
    """Some results, and the position of the next page, which is None after the last one."""

    items: list[T]
    resume: Position | None


class Window:
    """The results from ``low`` up to, but not including, ``high``, in order.

    A search adds them in any order. The window shrinks towards the end that is read first, so that
    it holds ``minimum`` results, or as many more as fit in ``max_bytes``.
    """

    def __init__(
        self, low: Position, high: Position, minimum: int, max_bytes: int, *, descending: bool
    ) -> None:
        self.low, self.high = low, high
        self.descending = descending
        self.positions: list[Position] = []
        self._minimum, self._free_bytes = minimum, max_bytes

    @property
    def has_enough(self) -> bool:
        """Whether a search that proceeds in the order of the results may stop."""
        return len(self.positions) >= self._minimum

    def add(self, position: Position) -> None:
        """Add a result, unless it is known or outside the window."""
        if not self.low <= position < self.high:
            return
        positions = self.positions
        index = bisect_left(positions, position)
        if index < len(positions) and positions[index] == position:
            return
        positions.insert(index, position)
        self._free_bytes -= _POSITION_BYTES + len(position[1])
        while self._free_bytes < 0 and len(positions) > self._minimum:
            farthest = positions.pop(0 if self.descending else -1)
            self._free_bytes += _POSITION_BYTES + len(farthest[1])
            self.end_at(following(farthest) if self.descending else farthest)

    def end_at(self, bound: Position) -> None:
        """Move the end that is read last. The window must have no results beyond it."""
        if self.descending:
            self.low = max(self.low, bound)
        else:
            self.high = min(self.high, bound)

    def take(self, low: Position, high: Position, limit: int) -> Page[Position] | None:
        """Return the first results between two bounds, or None if they begin outside the window."""
        if not (self.low < high <= self.high if self.descending else self.low <= low < self.high):
            return None
        positions = self.positions
        first, end = bisect_left(positions, low), bisect_left(positions, high)
        if self.descending:
            taken = positions[max(first, end - limit) : end][::-1]
            resume = self.low if low < self.low else None
        else:
            taken = positions[first : min(end, first + limit)]
            resume = self.high if self.high < high else None
        if end - first > limit:
            resume = taken[-1] if self.descending else following(taken[-1])
        return Page(taken, resume)


class DiffScan:
    """Collects the keys that may differ after the changes up to revision ``read_to``.

    A new key waits outside the window, and is dropped if it is deleted again. The changes after
    ``read_to`` may be added twice, so a scan can be interrupted anywhere.
    """

    def __init__(self, window: Window, read_to: int) -> None:
        self.window, self.read_to = window, read_to
        self.is_preferred = False  # over following the chains
        self._created: OrderedDict[bytes, None] = OrderedDict()
        self._free_bytes = WINDOW_BYTES

    def add(self, stored_key: bytes, net_deletions: int) -> None:
        """Add a deletion (1), an update (0) or a creation (-1)."""
        if stored_key in self._created:
            if net_deletions > 0:
                del self._created[stored_key]
                self._free_bytes += _POSITION_BYTES + len(stored_key)
        elif net_deletions >= 0:
            self.window.add((0, stored_key))
        else:
            self._created[stored_key] = None
            self._free_bytes -= _POSITION_BYTES + len(stored_key)
            while self._free_bytes < 0:
                self._admit_oldest()

    def finish(self) -> Iterator[None]:
        """Move the remaining new keys into the window, yielding after each."""
        while self._created:
            self._admit_oldest()
            yield

    def _admit_oldest(self) -> None:
        stored_key, _ = self._created.popitem(last=False)
        self._free_bytes += _POSITION_BYTES + len(stored_key)
        self.window.add((0, stored_key))


class WindowCache:
    """The latest windows with more than one page. The history is immutable, so they stay valid."""

    def __init__(self) -> None:
        self._windows: list[tuple[Hashable, Window]] = []
        self._scans: dict[Hashable, DiffScan] = {}
        self._was_used = False

    def take(
        self, query: Hashable, low: Position, high: Position, limit: int
    ) -> Page[Position] | None:
        """Return the first results of a query between two bounds, or None if they are unknown."""
        self._was_used = True
        for each, window in self._windows:
            if each == query and (page := window.take(low, high, limit)) is not None:
                return page
        return None

    def add(self, query: Hashable, window: Window) -> None:
        """Keep a window in place of the one that was added first."""
        self._windows = [(query, window), *self._windows[: MAX_CACHED_WINDOWS - 1]]

    def suspend(self, query: Hashable, scan: DiffScan) -> None:
        """Keep an unfinished scan for the query's next page."""
        self._scans[query] = scan
        if len(self._scans) > MAX_CACHED_WINDOWS:
            del self._scans[next(iter(self._scans))]

    def resume(self, query: Hashable, low: Position) -> DiffScan | None:
        """Remove and return the query's unfinished scan, if its window includes ``low``."""
        scan = self._scans.pop(query, None)
        return scan if scan and scan.window.low <= low < scan.window.high else None

    def discard_unused(self) -> None:
        """Free the windows unless the cache was used since the last call."""
        if not self._was_used:
            self._windows, self._scans = [], {}
        self._was_used = False


def following(position: Position) -> Position:
    """Return the lowest position after this one."""
    return position[0], position[1] + b"\0"


def in_batches(positions: list[Position]) -> Iterator[list[Position]]:
    """Split off the first few positions, because their values alone may fill the page."""
    return filter(None, (positions[:_FIRST_BATCH], positions[_FIRST_BATCH:]))
