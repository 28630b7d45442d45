"""What the names in a location say: its clusters, and the periods that can be restored."""

from __future__ import annotations

from bisect import bisect_left
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from itertools import accumulate
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from anchor.backup.locations.backups import list_full_backups, short_id
from anchor.backup.segments import parse_segment_name, segment_prefix, segments_after
from anchor.backup.timelines import Marker, cluster_of, list_timelines, number_of, read_marker
from anchor.conventions.points import format_time
from anchor.storage.errors import StorageError

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Iterator, Sequence

    from anchor.backup.locations import Location, StoredObject
    from anchor.backup.locations.backups import FullBackup
    from anchor.backup.segments import SegmentName
    from anchor.backup.timelines import Extent

MAX_LISTED_PERIODS = 6  # in an error message
MAX_STARTUP_ENTRIES = 10  # a new cluster writes fewer log entries before its first backup

_EPOCH = datetime.fromtimestamp(0, UTC)
_MAX_TIME_MS = 253_402_300_799_999  # the end of the year 9999


class ArchiveError(StorageError):
    """The archive cannot supply what was asked for."""


class Target(NamedTuple):
    """A revision or a Unix time. With neither, it is the latest point."""

    revision: int | None = None
    time_us: int | None = None

    def __str__(self) -> str:
        if self.time_us is not None:
            return format_ms(self.time_us // 1000)
        return "the latest point" if self.revision is None else f"revision {self.revision}"


LATEST = Target()


class RestorePoint(NamedTuple):
    """A state in the archive. An ordinary backup's name has neither index nor revision."""

    entry_index: int | None
    revision: int | None
    time_ms: int

    def __str__(self) -> str:
        time = format_ms(self.time_ms)
        return time if self.revision is None else f"revision {self.revision} ({time})"


class Period(NamedTuple):
    """Every point from ``first`` to ``last`` can be restored."""

    first: RestorePoint
    last: RestorePoint

    def __str__(self) -> str:
        return str(self.first) if self.first == self.last else f"{self.first} to {self.last}"


def format_ms(time_ms: int) -> str:
    """Format a Unix time in UTC, as the HTTP API does."""
    return format_time(_EPOCH + timedelta(milliseconds=min(time_ms, _MAX_TIME_MS)))


def point_of(backup: FullBackup) -> RestorePoint:
    """Return the state that a backup holds."""
    position = backup.position
    if position is None:
        return RestorePoint(None, None, int(backup.started_at * 1000))
    return RestorePoint(position.index, position.revision, position.time_ms)


def index_of(backup: FullBackup) -> int:
    """Return the last entry in a backup, or 0 if its name does not say."""
    return 0 if backup.position is None else backup.position.index


@dataclass(eq=False)
class Catalog:
    """One timeline's objects. Segments continue the ``bases``, which are in the order of the log.

    ``ordinary_backups`` were taken without continuous backup, and are in the order of time.
    """

    cluster: str  # the short ID of the timeline
    bases: list[FullBackup] = field(default_factory=list)
    ordinary_backups: list[FullBackup] = field(default_factory=list)
    segments: list[SegmentName] = field(default_factory=list)
    marker: Marker | None = None
    ordinary_revisions: list[int] = field(default_factory=list)  # if their headers were read
    _lowest_firsts: list[int] = field(default_factory=list)  # of the segments from each one on

    def sort(self) -> None:
        """Call this after adding objects."""
        self.bases.sort(key=point_of)
        self.ordinary_backups.sort(key=attrgetter("started_at"))
        self.segments.sort(key=attrgetter("last_index", "first_index"))
        firsts = (each.first_index for each in reversed(self.segments))
        self._lowest_firsts = [*accumulate(firsts, min)][::-1]

    @property
    def backups(self) -> list[FullBackup]:
        return [*self.ordinary_backups, *self.bases]

    @property
    def started_ms(self) -> int:
        """When the timeline began by its own clock, even if its first objects have expired."""
        times_ms = [point_of(each).time_ms for each in self.backups]
        times_ms += [self.marker.started_ms] if self.marker else []
        return min(times_ms or [each.latest_ms for each in self.segments[:1]], default=0)

    @property
    def is_continuous(self) -> bool:
        """Whether continuous backup was on in the end, so that it shows when the cluster stops."""
        times_ms = [point_of(each).time_ms for each in self.bases]
        times_ms += [self.marker.written_ms] if self.marker else []
        return all(
            point_of(each).time_ms <= max(times_ms, default=0) for each in self.ordinary_backups
        )

    def has_grown(self, extent: Extent) -> bool:
        """Return whether the timeline was written to after it had this extent."""
        return (
            (self.marker is not None and self.marker.written_ms != extent.written_ms)
            or self.last_index > extent.last_index
            or any(each.started_at > extent.single_seconds for each in self.ordinary_backups)
        )

    def quiet_until_ms(self, index: int) -> int:
        """Return a time until which the state is known not to have changed after an entry, or 0."""
        marker = self.marker
        return marker.quiet_ms if marker and marker.quiet_index <= index else 0

    @property
    def last_index(self) -> int:
        """The last entry of which the archive knows."""
        lasts = [each.last_index for each in self.segments[-1:]]
        return max([0, *lasts, *map(index_of, self.bases[-1:])])

    @property
    def last_dated_segment(self) -> SegmentName | None:
        """The last segment whose name has a time. One without a change has none."""
        return next((each for each in reversed(self.segments) if each.latest_ms), None)

    @property
    def first_revision(self) -> int:
        """The revision at which the timeline began, as far as that is known; otherwise 0."""
        revisions = self._start_revisions() or [each.start_revision for each in self.segments[:1]]
        return min(revisions, default=0)

    @property
    def last_revision(self) -> int:
        """The highest revision of which the archive knows."""
        return max([0, *self._start_revisions(), *(each.end_revision for each in self.segments)])

    @property
    def is_empty(self) -> bool:
        """Whether the objects show that no key was ever written. Missing ones show nothing."""
        lacks_headers = len(self.ordinary_revisions) < min(2, len(self.ordinary_backups))
        marked_index = max(self.marker.log_index, self.marker.quiet_index) if self.marker else 0
        lacks_entries = marked_index > self.last_index + MAX_STARTUP_ENTRIES
        is_exact = all(self.ordinary_revisions) and all(e.is_exact for e in self.segments[-1:])
        return self.last_revision <= 1 and is_exact and not (lacks_headers or lacks_entries)

    def _start_revisions(self) -> list[int]:
        revisions = [
            *self.ordinary_revisions,
            *(point_of(each).revision or 0 for each in self.bases),
        ]
        return [*revisions, self.marker.start_revision] if self.marker else revisions

    def segments_with(self, index: int) -> list[SegmentName]:
        """Return the segments that have this entry, the one that reaches furthest first."""
        position, found = bisect_left(self.segments, index, key=attrgetter("last_index")), []
        while position < len(self.segments) and self._lowest_firsts[position] <= index:
            if self.segments[position].first_index <= index:
                found.append(self.segments[position])
            position += 1
        return found[::-1]

    def following(self, segment: SegmentName) -> Iterator[SegmentName]:
        """Yield the segments that a replay reads after this one, if all are intact."""
        while found := self.segments_with(segment.last_index + 1):
            segment = found[0]
            yield segment

    def next_index(self, index: int) -> int | None:
        """Return the first entry from ``index`` on that a segment has, or None."""
        position = bisect_left(self.segments, index, key=attrgetter("last_index"))
        return max(index, self._lowest_firsts[position]) if position < len(self.segments) else None

    def periods(self, unusable: Container[object] = ()) -> list[Period]:
        """Return what can be restored if all objects are intact, except the ``unusable`` names."""
        continuous = [*self._continuous_periods(unusable)]
        points = [point_of(each) for each in self.ordinary_backups if each.name not in unusable]
        start_ms = continuous[0].first.time_ms if continuous else _MAX_TIME_MS
        before = [Period(point, point) for point in points if point.time_ms <= start_ms]
        return before + continuous + [Period(point, point) for point in points[len(before) :]]

    def _continuous_periods(self, unusable: Container[object]) -> Iterator[Period]:
        period: Period | None = None
        for backup in self.bases:
            point = point_of(backup)
            if backup.name in unusable:
                continue
            if period is None or index_of(backup) > (period.last.entry_index or 0):
                if period is not None:
                    yield period
                period = Period(point, self._end_of_chain(point, unusable))
            elif (
                point.entry_index == period.last.entry_index
            ):  # the cluster was idle until this backup
                period = period._replace(last=max(period.last, point))
        if period is not None:
            yield period

    def _end_of_chain(self, point: RestorePoint, unusable: Container[object]) -> RestorePoint:
        while True:
            following = self.segments_with((point.entry_index or 0) + 1)
            segment = next((each for each in following if each not in unusable), None)
            if segment is None:
                quiet_ms = self.quiet_until_ms(point.entry_index or 0)
                return point._replace(time_ms=max(point.time_ms, quiet_ms))
            revision = max(segment.end_revision, point.revision or 0)
            point = RestorePoint(segment.last_index, revision, segment.latest_ms or point.time_ms)

    def span(self) -> Period:
        """Return the first and the last state, whatever is missing between."""
        first = RestorePoint(0, self.first_revision, self.started_ms)
        periods = self.periods() or [Period(first, first)]
        last = periods[-1].last
        if self.segments and last.entry_index is not None and self.last_index > last.entry_index:
            segment = self.segments[-1]
            last = RestorePoint(
                segment.last_index, segment.end_revision, segment.latest_ms or last.time_ms
            )
        return Period(periods[0].first, last)


def list_catalogs(location: Location, *, only_recent: bool = False) -> list[Catalog]:
    """List a location. Each timeline comes after those that existed when it began.

    The backups are listed last: retention deletes only segments that those do not need.
    ``only_recent`` omits the segments before each timeline's newest backup.
    """
    found: dict[str, Catalog] = {}

    def catalog_of(cluster: str) -> Catalog:
        return found.get(cluster) or found.setdefault(cluster, Catalog(cluster))

    markers = {timeline: read_marker(location, timeline) for timeline in list_timelines(location)}
    for stored in (
        _recent_segments(location, markers) if only_recent else location.list("segments/")
    ):
        if (segment := parse_segment_name(stored.name)) is not None:
            catalog_of(segment.cluster).segments.append(segment)
    for backup in list_full_backups(location):
        catalog = catalog_of(backup.cluster)
        (catalog.ordinary_backups if backup.position is None else catalog.bases).append(backup)
    for timeline, marker in markers.items():
        if marker is not None:
            catalog_of(timeline).marker = marker
    for catalog in found.values():
        catalog.sort()
    left, ordered = sorted(found.values(), key=attrgetter("started_ms")), []
    while left:
        ready = (each for each in left if not any(_precedes(other, each) for other in left))
        ordered.append(next(ready, left[0]))
        left.remove(ordered[-1])
    return ordered


def _recent_segments(location: Location, timelines: Iterable[str]) -> Iterator[StoredObject]:
    newest = dict.fromkeys(timelines, 0)
    for backup in list_full_backups(location):
        newest[backup.cluster] = max(newest.get(backup.cluster, 0), index_of(backup))
    for timeline, index in newest.items():
        yield from location.list(segment_prefix(timeline), segments_after(timeline, index))


def _precedes(earlier: Catalog, later: Catalog) -> bool:
    """Return whether the names or the marker record this order."""
    cluster, marker = cluster_of(earlier.cluster), later.marker or Marker()
    if cluster == cluster_of(later.cluster):
        return number_of(earlier.cluster) < number_of(later.cluster)
    if (extents := marker.extents()) is not None:
        return earlier.cluster in extents
    return cluster == short_id(cluster_of(marker.parent))


def recent_catalog(location: Location, timeline: str, index: int) -> Catalog:
    """List only a timeline's newest backup up to an entry, and the segments after it."""
    backups = [
        each for each in list_full_backups(location, timeline) if 0 < index_of(each) <= index
    ]
    catalog = Catalog(short_id(timeline), sorted(backups, key=point_of)[-1:])
    for backup in catalog.bases:
        listing = location.list(
            segment_prefix(timeline), segments_after(timeline, index_of(backup))
        )
        catalog.segments += filter(None, (parse_segment_name(each.name) for each in listing))
    catalog.sort()
    return catalog


def describe_periods(catalogs: Sequence[Catalog], unusable: Container[object] = ()) -> str:
    """Return the restorable periods for an error message."""
    texts = [
        f"{period} of cluster {each.cluster}" if len(catalogs) > 1 else str(period)
        for each in catalogs
        for period in each.periods(unusable)
    ]
    if len(texts) > MAX_LISTED_PERIODS:
        omitted = len(texts) - MAX_LISTED_PERIODS + 1
        texts[1 : 1 + omitted] = [f"{omitted} more that 'snapshot info' shows"]
    return ", ".join(texts) or "nothing"


class AmbiguousError(ArchiveError):
    """A point may mean several histories. ``rows`` has each, and the option that selects it."""

    HEADINGS = (
        "CLUSTER ID", "FROM", "TO", "FROM REVISION", "TO REVISION", "LAST BACKUP BY", "OPTION",
    )  # fmt: skip

    def __init__(self, problem: str, option: str, choices: dict[str, Catalog]) -> None:
        """``choices`` are the histories by their value of ``option``."""
        self.rows = [
            (*_row(each), f"{option} {value}" if each.backups else "none: it has no full backup")
            for value, each in choices.items()
        ]
        values = ", ".join(value for value, each in choices.items() if each.backups)
        super().__init__(f"{problem}; choose one with {option}: {values}")


def _row(catalog: Catalog) -> tuple[object, ...]:
    first, last = catalog.span()
    node_id = catalog.backups[-1].node_id if catalog.backups else None
    times = format_ms(first.time_ms), format_ms(last.time_ms)
    return catalog.cluster, *times, first.revision, last.revision, node_id


def selector(catalog: Catalog, catalogs: Sequence[Catalog]) -> str:
    """Return the value of ``--cluster-id`` that selects only this one of the timelines."""
    cluster = cluster_of(catalog.cluster)
    is_alone = len(named(catalogs, cluster)) == 1
    return catalog.cluster if is_alone else f"{cluster}_{number_of(catalog.cluster)}"


def named(catalogs: Sequence[Catalog], cluster_id: str) -> list[Catalog]:
    """Return the clusters whose ID starts like this. ``ID_N`` selects one timeline."""
    prefix, number = short_id(cluster_of(cluster_id)), number_of(cluster_id)
    found = [each for each in catalogs if cluster_of(each.cluster).startswith(prefix)]
    return [each for each in found if "_" not in cluster_id or number_of(each.cluster) == number]
