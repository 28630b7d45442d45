"""Resolves points in history, and reads pages of changes and differences between them.

The errors are the same for every caller and name no key, so they need no authorization.
"""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.points import CLOCK_SKEW_MS, Point
from anchor.fsm import RevisionTimes
from anchor.fsm.encoding.records import expires
from anchor.fsm.queries import ChangesQuery, DifferencesQuery, read_changes, read_differences
from anchor.replica.errors import BeforeHistory, FutureRevision, NoTimes, ReversedRange

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.fsm import KeyRange
    from anchor.fsm.queries import Difference, HistorySource, LoggedChange, Position
    from anchor.replica.errors import NodeError


PAGE_SECONDS = 0.5
"""After this long, a search ends its page with what it has found. Clients hedge after 1 s."""


class Cursor(NamedTuple):
    """The revisions of a query's first page, and the position of its next one."""

    start: int
    end: int
    position: Position


class HistoryRequest(NamedTuple):
    """Asks for what happened to some keys after ``start``, up to and including ``end``.

    The default points are the two ends of the history. A ``cursor`` takes the place of both.
    ``readable_only`` narrows ``key_ranges`` to what the caller may read.
    """

    key_ranges: tuple[KeyRange, ...]
    start: Point | None = None
    end: Point | None = None
    limit: int = 1000
    cursor: Cursor | None = None
    with_values: bool = False
    descending: bool = False
    readable_only: bool = False
    with_expiring: bool = True

    @classmethod
    def first_change(cls, key_ranges: tuple[KeyRange, ...], start: int, end: int) -> HistoryRequest:
        """Ask for one change between two revisions, without the slow import of ``Point``."""
        return cls(key_ranges, limit=1, cursor=Cursor(start, end, (start + 1, b"")))

    @property
    def highest_revision(self) -> int:
        """The highest revision that the request names, or 0."""
        named = [point.revision or 0 for point in (self.start, self.end) if point is not None]
        return max(named, default=0) if self.cursor is None else self.cursor.end


class HistoryPage[T](NamedTuple):
    """A page between two revisions. It is ``restricted`` if the key ranges were narrowed."""

    items: list[T]
    start: int
    end: int
    cursor: Cursor | None
    restricted: bool = False


class ResolvedPoint(NamedTuple):
    """A revision, the time at which it was made, and the range of the history as JSON fields."""

    revision: int
    time_ms: int | None
    available: dict[str, object]


def time_text(time_ms: float | None) -> str | None:
    """Format a Unix time for a response."""
    return None if time_ms is None else str(Point(time_us=1000 * int(time_ms)))


def permanent_changes(
    changes: Iterable[LoggedChange], *, with_values: bool
) -> Iterator[LoggedChange]:
    """Yield the changes, which have their records, to keys that are or were permanent."""
    for change in changes:
        if any(each and not expires(each) for each in (change.record, change.previous)):
            yield change if with_values else change._replace(record=None, previous=None)


class HistoryView:
    """The history of a state that does not change. The methods raise NodeError."""

    def __init__(
        self, source: HistorySource, now_ms: float, leader_now_ms: float | None = None
    ) -> None:
        self._source = source
        self._now_ms, self._leader_now_ms = now_ms, leader_now_ms

    def resolve(self, point: Point | None) -> ResolvedPoint:
        """Return the revision of a point, or the current one."""
        revision = self._revision_at(point, self._source.compacted)
        return ResolvedPoint(revision, self._source.time_of(revision), self._available())

    def changes(self, request: HistoryRequest) -> HistoryPage[LoggedChange]:
        """Return a page of changes."""
        source, cursor = self._source, request.cursor
        oldest = source.oldest_since
        if cursor is None:
            since, until = self._range(request, oldest, may_clamp=source.is_complete)
        else:
            since, until = cursor.start, cursor.end
            if request.descending and request.start is None:  # all that is still retained
                since = max(since, oldest)
            unread = since if request.descending else max(since, cursor.position[0] - 1)
            self._check(unread, oldest)
            self._check(until, 0)
        options = request.limit, request.with_values, request.descending, cursor and cursor.position
        query = ChangesQuery(request.key_ranges, since, until, *options, request.with_expiring)
        items, resume = read_changes(source, query)
        return HistoryPage(items, since, until, resume and Cursor(since, until, resume))

    def differences(self, request: HistoryRequest) -> HistoryPage[Difference]:
        """Return a page of differences."""
        source, cursor = self._source, request.cursor
        if cursor is None:
            old, new = self._range(request, source.compacted, may_clamp=self._was_empty)
        else:
            old, new = (self._check(each, source.compacted) for each in cursor[:2])
        options = request.limit, cursor and cursor.position, request.with_expiring
        query = DifferencesQuery(request.key_ranges, old, new, *options)
        items, resume = read_differences(source, query)
        return HistoryPage(items, old, new, resume and Cursor(old, new, resume))

    def _range(self, request: HistoryRequest, oldest: int, *, may_clamp: bool) -> tuple[int, int]:
        """Resolve both points. With ``may_clamp``, a start before all times means ``oldest``."""
        start = oldest
        if request.start is not None:
            start = self._revision_at(request.start, oldest, oldest if may_clamp else None)
        is_ahead = request.end is not None and self._is_ahead(request.end)
        end = self._revision_at(None if is_ahead else request.end, oldest)
        if start > end:
            raise ReversedRange(
                f"the range starts at revision {start}, after its end at revision {end}; "
                "give the earlier point first"
            )
        return start, end

    @property
    def _was_empty(self) -> bool:
        """Whether the store is known to have been empty before its first time.

        A restored one had other states, and changes without a time may be older.
        """
        source = self._source
        return source.compacted == 1 and (source.revision == 1 or source.time_of(2) is not None)

    @cached_property
    def _times(self) -> RevisionTimes:
        return RevisionTimes(self._source, self._now_ms, leader_now_ms=self._leader_now_ms)

    def _is_ahead(self, point: Point) -> bool:
        return point.time_ms is not None and point.time_ms > self._times.newest_ms + CLOCK_SKEW_MS

    def _revision_at(self, point: Point | None, oldest: int, if_earlier: int | None = None) -> int:
        if point is None or point.age_ms == 0:  # whether or not this host's clock is behind
            return self._source.revision
        time_ms = point.time_at(self._now_ms)
        if time_ms is None:
            return self._check(point.revision or 0, oldest)
        if self._times.oldest_ms is None:
            raise self._with_range(
                NoTimes, "no change has a time yet; repeat the request, or use a revision"
            )
        if self._is_ahead(point):
            raise self._with_range(FutureRevision, f"{time_text(time_ms)} is in the future")
        revision = self._times.revision_at(time_ms) or if_earlier
        if revision is None:
            reason = ": the cluster is younger than that" if self._was_empty else ""
            error = self._with_range(BeforeHistory, f"{time_text(time_ms)} is too early{reason}")
            if self._was_empty:
                error.details = {**error.details, "before_cluster": True}
            raise error
        return revision

    def _check(self, revision: int, oldest: int) -> int:
        if revision > self._source.revision:
            raise self._with_range(FutureRevision, f"revision {revision} does not exist yet")
        if revision < oldest:
            raise self._with_range(BeforeHistory, f"revision {revision} is compacted")
        return revision

    def _available(self) -> dict[str, object]:
        oldest_ms = self._times.oldest_ms
        return {
            "oldest_revision": self._source.compacted,
            "oldest_time": time_text(oldest_ms),
            "newest_revision": self._source.revision,
            "newest_time": None if oldest_ms is None else time_text(self._times.newest_ms),
        }

    def _with_range(self, kind: type[NodeError], problem: str) -> NodeError:
        available = self._available()
        text = "{}; the history has the revisions from {oldest_revision} to {newest_revision}"
        if available["oldest_time"]:
            text += " and the times from {oldest_time} to {newest_time}"
        error = kind(text.format(problem, **available))
        error.details = available
        return error
