"""Decides which cluster or timeline of a location a point belongs to, without guessing.

The timelines of one cluster, and the clusters that were restored from them, form a *family*. A
member of a family *supersedes* those that had ended when it began. Unrelated clusters never
supersede each other: a cluster that has stopped may be exactly the one that has to be restored.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from anchor.backup.archive.timelines import cluster_of, number_of
from anchor.backup.locations.backups import short_id
from anchor.backup.replay.catalog import ArchiveError, format_ms, mark_of
from anchor.fsm.mvcc.revision_bump import FALLBACK_BUMP

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.backup.replay.catalog import Catalog, Target


class AmbiguousError(ArchiveError):
    """A point may mean several clusters or timelines. ``rows`` describes them."""

    HEADINGS = ("CLUSTER ID", "FROM", "TO", "FROM REVISION", "TO REVISION", "LAST BACKUP BY")

    def __init__(self, location: object, target: Target, found: Sequence[Catalog]) -> None:
        clusters = [cluster_of(each.cluster) for each in found]
        self.rows = [
            _row(each, is_numbered=clusters.count(cluster) > 1)
            for each, cluster in zip(found, clusters, strict=True)
        ]
        kind = "timelines" if len(set(clusters)) == 1 else "clusters"
        super().__init__(
            f"{location}: {target} may mean {len(found)} {kind}; choose one with --cluster-id: "
            + ", ".join(str(row[0]) for row in self.rows)
        )


def _row(catalog: Catalog, *, is_numbered: bool) -> tuple[object, ...]:
    (first, last), name = catalog.span(), catalog.cluster
    if is_numbered:
        name = f"{cluster_of(name)}_{number_of(name)}"
    newest = max(catalog.backups, key=lambda each: each.started_at)
    times = format_ms(first.time_ms), format_ms(last.time_ms)
    return name, *times, first.revision, last.revision, newest.node_id


def named(catalogs: Sequence[Catalog], cluster_id: str) -> list[Catalog]:
    """Return the clusters whose ID starts like this. ``ID_N`` selects one timeline."""
    prefix, number = short_id(cluster_of(cluster_id)), number_of(cluster_id)
    found = [each for each in catalogs if cluster_of(each.cluster).startswith(prefix)]
    return [each for each in found if "_" not in cluster_id or number_of(each.cluster) == number]


def families(
    catalogs: Sequence[Catalog], first_revision: Callable[[Catalog], int]
) -> dict[str, str]:
    """Return a name for the family of each cluster. ``catalogs`` are ordered by age.

    A marker names the parent. Earlier releases and ordinary backups have none; there the jump of
    the revision shows that a cluster was restored, presumably from the one before it.
    """
    family: dict[str, str] = {}
    for position, catalog in enumerate(catalogs):
        cluster = cluster_of(catalog.cluster)
        parent = short_id(cluster_of(catalog.marker.parent)) if catalog.marker else ""
        if position and not parent and cluster not in family:
            before = catalogs[position - 1]
            if first_revision(catalog) > max(FALLBACK_BUMP, before.last_revision):
                parent = cluster_of(before.cluster)
        family.setdefault(cluster, family.get(parent, parent) or cluster)
    return family


def candidates(
    catalogs: Sequence[Catalog], target: Target, family: dict[str, str], own_cluster: str = ""
) -> list[Catalog]:
    """Return what a target may mean. Each of the ``catalogs`` has a backup; they are in order.

    ``own_cluster`` is the running cluster that the data is for. Its history is preferred, and if
    the location has that history, no unrelated cluster is ever the only candidate.
    """
    found = _fitting(catalogs, target, family)
    unrelated = {*family.values()} - {_family_of(each, family) for each in found}
    found += (
        c for c in catalogs if _family_of(c, family) in unrelated and _may_have_run(c, target)
    )
    own_cluster = short_id(own_cluster)
    if own := [each for each in found if cluster_of(each.cluster) == own_cluster]:
        return own[-1:]
    relatives = [each for each in catalogs if _family_of(each, family) == family.get(own_cluster)]
    return [each for each in found if each in relatives] or [*found, *relatives[-1:]]


def _family_of(catalog: Catalog, family: dict[str, str]) -> str:
    return family[cluster_of(catalog.cluster)]


def _fitting(catalogs: Sequence[Catalog], target: Target, family: dict[str, str]) -> list[Catalog]:
    if target.revision is not None:
        revision = target.revision
        return [each for each in catalogs if _had_revision(each, revision)] or [catalogs[-1]]
    time_ms = math.inf if target.time_us is None else target.time_us / 1000
    begun = [each for each in catalogs if each.started_ms <= time_ms] or [catalogs[0]]
    return [
        each
        for position, each in enumerate(begun)
        if not any(
            _family_of(later, family) == _family_of(each, family)
            and each.span().last.time_ms <= later.started_ms
            for later in begun[position + 1 :]
        )
    ]


def _may_have_run(catalog: Catalog, target: Target) -> bool:
    """Return whether a cluster that lacks a point may have had it before retention."""
    if target.revision is not None:
        return not catalog.bases
    is_whole = any((mark_of(each).revision or 0) <= 1 for each in catalog.bases)
    return catalog.marker is None and not is_whole


def _had_revision(catalog: Catalog, revision: int) -> bool:
    """Count the revisions that retention has deleted too, or another cluster would stand in."""
    firsts = [mark_of(each).revision or 0 for each in catalog.bases[:1]]
    firsts += [catalog.marker.start_revision] if catalog.marker else []
    return bool(firsts) and min(firsts) <= revision <= catalog.last_revision
