"""Decides which history of a location a point belongs to, without guessing.

Theory of operation
===================

The timelines of one cluster, and the clusters that were restored from them, form a *family*.
Unrelated clusters never replace each other: one that has stopped may be the one to restore.

A timeline *follows* a relative that has written nothing since the timeline began. No clock is
needed to know that, because the timeline's marker records how far all others reached at its start.
Relatives of which neither follows the other are *rivals*, such as a cloned VM and its original.
Ordinary backups do not show whether their cluster has stopped, so nothing follows them.

Earlier releases recorded less. There the clocks count, but only if the parents or revisions give
the same order. A timeline that has lost its full backups still takes part, so that an abandoned one
never stands in for it.

A node needs up to 10 s to notice a clone of its cluster, and until then both name the same
timeline. A restore therefore waits briefly if a timeline has just begun, to see whether its
relatives still run.
"""

from __future__ import annotations

from collections import Counter
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from anchor.backup.locations.backups import short_id
from anchor.backup.replay.catalog import Catalog, format_ms, index_of, point_of
from anchor.backup.timelines import cluster_of, number_of
from anchor.conventions.revisions import revision_by_clock
from anchor.fsm.mvcc.revision_bump import FALLBACK_BUMP

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from anchor.backup.file_format import BackupHeader
    from anchor.backup.locations.backups import FullBackup
    from anchor.backup.replay.catalog import Target

MAX_SKEW_MS = 60_000  # a start that is further in the future shows a wrong clock


class Lineage:
    """The relations among all ``catalogs`` of a location, as ``list_catalogs`` orders them."""

    def __init__(self, catalogs: Sequence[Catalog], now_ms: float) -> None:
        self._catalogs = catalogs
        self._now_ms = now_ms
        self._ends_ms = {each: each.span().last.time_ms for each in catalogs}
        self._parents = _parent_clusters(catalogs)

    def candidates(self, selected: Sequence[Catalog], target: Target) -> list[Catalog]:
        """Return those of the ``selected`` timelines that a target may mean; at least one."""
        if target.revision is not None:
            found = [each for each in selected if _had_revision(each, target.revision)]
            found = found or [each for each in selected if each.backups][-1:]
        elif target.time_us is None:
            found = self._current(selected)
        else:
            time_ms = target.time_us / 1000
            begun = [each for each in selected if each.started_ms <= time_ms] or selected[:1]
            # If a clock was wrong, a timeline and its successor both have the same time.
            found = self._current(begun) + [each for each in begun if time_ms < self._ends_ms[each]]
        return [
            each for each in selected if each in found or self._may_have_run(each, target, found)
        ]

    def for_cluster(self, found: list[Catalog], target: Target, own: str) -> list[Catalog]:
        """Narrow the candidates to the history of a running cluster; none if it lacks the target.

        ``own`` is the cluster's ID, with ``_N`` if its timeline is known.
        """
        cluster = short_id(cluster_of(own))
        timelines = [each for each in self._catalogs if cluster_of(each.cluster) == cluster]
        if "_" in own:
            timelines = [each for each in timelines if number_of(each.cluster) == number_of(own)]
        elif len(timelines := self._current(timelines)) > 1:
            return []
        if fitting := [each for each in found if each in timelines]:
            return fitting
        relatives = [each for each in found if timelines and self._are_related(each, timelines[0])]
        is_past = all(self._is_past_of(timelines[0], each, target) for each in relatives)
        if relatives and len(found) == 1 and target.time_us is not None:
            is_past |= self._was_restored_after(timelines[0], found[0], target.time_us / 1000)
        return relatives if is_past else []

    def successors(self, catalog: Catalog) -> list[Catalog]:
        """Return the timelines that have taken this one's place."""
        return [each for each in self._catalogs if self._supersedes(each, catalog)]

    def follows(self, later: Catalog, earlier: Catalog) -> bool:
        """Return whether a relative is known to have ended before ``later`` began."""
        if later is earlier or not self._are_related(later, earlier):
            return False
        if self._descends(earlier, later) or not earlier.is_continuous:
            return False
        if (seen := later.marker and later.marker.extents()) is not None:
            return earlier.cluster in seen and not earlier.has_grown(seen[earlier.cluster])
        is_ordered = self._descends(later, earlier) or later.first_revision > earlier.last_revision
        return is_ordered and (
            self._ends_ms[earlier] <= later.started_ms <= self._now_ms + MAX_SKEW_MS
        )

    def _current(self, catalogs: Sequence[Catalog]) -> list[Catalog]:
        current = [c for c in catalogs if not any(self._supersedes(each, c) for each in catalogs)]
        return current or [*catalogs]

    def _supersedes(self, later: Catalog, earlier: Catalog) -> bool:
        """A timeline does not record which of several rivals it continues, so it replaces none."""
        if not self.follows(later, earlier):
            return False
        cluster, later_cluster = cluster_of(earlier.cluster), cluster_of(later.cluster)
        if self._parents.get(later_cluster) == cluster:
            return True
        return not any(
            not (self.follows(each, earlier) or self.follows(earlier, each))
            for each in self._catalogs
            if each is not earlier and self._are_related(each, earlier)
            if cluster != later_cluster or cluster_of(each.cluster) == cluster
        )

    def _is_past_of(self, own: Catalog, other: Catalog, target: Target) -> bool:
        """Return whether a target in another timeline lies before the start of ``own``."""
        if target.revision is None:
            return self.follows(own, other)
        is_earlier = self._descends(own, other) or self.follows(own, other)
        return is_earlier and target.revision < own.first_revision

    def _was_restored_after(self, own: Catalog, other: Catalog, time_ms: float) -> bool:
        """Return whether ``own`` began after a time, from a cluster with only ordinary backups."""
        is_parent = cluster_of(other.cluster) in self._ancestry(own)[1:] and not other.bases
        return is_parent and time_ms < own.started_ms <= self._now_ms + MAX_SKEW_MS

    def _may_have_run(self, catalog: Catalog, target: Target, found: Sequence[Catalog]) -> bool:
        """Return whether a cluster that lacks a point may have had it before retention."""
        is_related = any(self._are_related(catalog, each) for each in found)
        if target.revision is not None:
            return not (is_related or catalog.bases or catalog.marker)
        if target.time_us is None or catalog.marker is not None:
            return False
        if is_related:  # it was restored, so its revisions show when
            by_clock = revision_by_clock(target.time_us / 1e6, catalog.first_revision)
            return not catalog.bases and FALLBACK_BUMP < catalog.first_revision <= by_clock
        return all((point_of(each).revision or 0) > 1 for each in catalog.bases)

    def _ancestry(self, catalog: Catalog) -> list[str]:
        """Return a timeline's cluster, the cluster that it was restored from, and so on."""
        clusters = [cluster_of(catalog.cluster)]
        while (parent := self._parents.get(clusters[-1])) and parent not in clusters:
            clusters.append(parent)
        return clusters

    def _are_related(self, one: Catalog, other: Catalog) -> bool:
        return self._ancestry(one)[-1] == self._ancestry(other)[-1]

    def _descends(self, later: Catalog, earlier: Catalog) -> bool:
        if cluster_of(later.cluster) == cluster_of(earlier.cluster):
            return number_of(later.cluster) > number_of(earlier.cluster)
        return cluster_of(earlier.cluster) in self._ancestry(later)


def unused_clusters(catalogs: Sequence[Catalog]) -> list[Catalog]:
    """Return the clusters that never had a key, and that no point means because another is there.

    A node leaves such a cluster behind if it starts alone and is then added to another. But an
    empty cluster remains a choice if it may have taken the other's place, after a lost disk.
    """
    timelines = Counter(cluster_of(each.cluster) for each in catalogs)
    empty = [e for e in catalogs if e.is_empty and timelines[cluster_of(e.cluster)] == 1]
    with_keys = [each for each in catalogs if each not in empty]
    # If all are empty, the one that the others have joined has the longest log.
    used = with_keys or [max(catalogs, key=attrgetter("last_index"))]
    node_ids = {backup.node_id for each in used for backup in each.backups}

    def may_be_replacement(catalog: Catalog) -> bool:
        has_same_node = any(each.node_id in node_ids for each in catalog.backups)
        return has_same_node and not any(_wrote_after_start(each, catalog) for each in with_keys)

    return [each for each in empty if each not in used and not may_be_replacement(each)]


def _wrote_after_start(writer: Catalog, other: Catalog) -> bool:
    """Use the clocks only if the other's marker does not record how far the writer had reached."""
    if (seen := other.marker and other.marker.extents()) is not None:
        return writer.cluster not in seen or writer.has_grown(seen[writer.cluster])
    return writer.span().last.time_ms > other.started_ms


def _parent_clusters(catalogs: Sequence[Catalog]) -> dict[str, str]:
    """Return the cluster from whose data each cluster began, where that is known.

    Without a marker, the jump of the revision shows that a cluster was restored, presumably from
    the one before it.
    """
    parents: dict[str, str] = {}
    for position, catalog in enumerate(catalogs):
        cluster, before = cluster_of(catalog.cluster), catalogs[position - 1]
        parent = short_id(cluster_of(catalog.marker.parent)) if catalog.marker else ""
        has_jumped = position and catalog.first_revision > max(FALLBACK_BUMP, before.last_revision)
        if has_jumped and catalog.marker is None and number_of(catalog.cluster) == 1:
            parent = cluster_of(before.cluster)
        if parent not in {"", cluster}:
            parents.setdefault(cluster, parent)
    return parents


def _had_revision(catalog: Catalog, revision: int) -> bool:
    """Count the revisions that retention has deleted too, or another cluster would stand in."""
    is_known = bool(catalog.bases or catalog.marker or catalog.segments)
    return is_known and catalog.first_revision <= revision <= catalog.last_revision


class _State(NamedTuple):
    """A point that ``backup`` leads to. Only ordinary backups show their digest and term."""

    time_ms: int
    entry_index: int
    revision: int | None
    backup: FullBackup
    digest: str = ""
    term: int = 0
    slack: int = 0  # so many of the last entries may be later than ``time_ms``

    def continues(self, last: _State, future_ms: float) -> bool:
        """Return whether nothing contradicts that this state came after the ``last`` one."""
        if not (self.digest or last.digest):  # the timeline's marker confirms both
            return True
        are_ordinary = bool(self.digest and last.digest)
        if self.entry_index == last.entry_index:
            return not are_ordinary or self.digest == last.digest
        return not (
            self.entry_index < last.entry_index - last.slack
            or (are_ordinary and self.term < last.term)
            or (self.revision is not None and self.revision < (last.revision or 0))
            or last.time_ms <= future_ms < self.time_ms
        )


def branches(
    catalog: Catalog, headers: Mapping[FullBackup, BackupHeader], target: Target, now_ms: float
) -> dict[str, Catalog]:
    """Split the backups up to a time into series that continue each other.

    ``headers`` are those of the ordinary backups. Each series is returned by its last point.

    Without continuous backup there are no timelines. A clone, a rollback or a wrong clock shows
    only as a log index, term or revision that falls, an index that repeats with another digest, or
    a date in the future, which says nothing about the order.
    """
    states = [
        _State(point_of(each).time_ms, index_of(each), point_of(each).revision, each)
        for each in catalog.bases
    ]
    if states and target.time_us is None and (end := catalog.last_dated_segment):
        slack = end.last_index - end.first_index
        states.append(_State(end.latest_ms, end.last_index, None, catalog.bases[-1], slack=slack))
    for each, header in headers.items():
        index, term = header.last_included_index, header.last_included_term
        states.append(
            _State(point_of(each).time_ms, index, header.revision, each, header.digest, term)
        )
    series: list[list[_State]] = []
    for state in sorted(states, key=attrgetter("time_ms", "entry_index")):
        if target.time_us is not None and state.time_ms * 1000 > target.time_us:
            break
        if not (series and state.continues(series[-1][-1], now_ms + MAX_SKEW_MS)):
            series.append([])
        series[-1].append(state)
    if target.time_us is not None and not (series and series[-1][-1].digest):
        return {}  # segments show what followed
    revision = max([0, *(each.revision or 0 for each in states if not each.digest)])
    revision = max([revision, *(each.end_revision for each in catalog.segments)])
    return {
        format_ms(each[-1].time_ms) if each[-1].digest else str(revision):
        Catalog(catalog.cluster, ordinary_backups=[state.backup for state in each])
        for each in series
    }  # fmt: skip
