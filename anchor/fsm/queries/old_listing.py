"""Lets a listing at a distant revision cost what the changes of its own prefix cost.

Rollouts and ``exec`` read their last good keys in this way, however many locks have passed since.
``tests.benchmarks.history --locks`` measures it with ``ls app/ --at``.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm.encoding.records import KEY_PREFIX
from anchor.fsm.queries.selection import Selection
from anchor.fsm.queries.source import HistorySource
from anchor.fsm.transaction import prefix_end

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm.mvcc.changed_keys import ChangedKeys
    from anchor.fsm.mvcc.revocations import ReadableStore

MIN_REVISIONS = 2000
"""A scan of fewer revisions takes only milliseconds."""

REVISION_COST, MAX_COST = 1, 200_000
"""The chains may cost a fraction of the scan, in the microseconds of ``HistorySource.charge``."""


def follow_chains(store: ReadableStore, changed: ChangedKeys, pause: Callable[[], object]) -> None:
    """Fill a new ``changed`` from its keys' chains, or leave it to a scan if they are too long."""
    if changed.read_to > changed.revision:
        return
    source = HistorySource(store, lambda: bool(pause()))
    revisions = source.revision - changed.revision
    if revisions < MIN_REVISIONS or changed.revision < source.compacted:
        return
    max_cost = min(REVISION_COST * revisions, MAX_COST)
    start, end = (each[len(KEY_PREFIX) :] for each in (changed.prefix, prefix_end(changed.prefix)))
    changes = []
    for stored_key, last_change in Selection([(start, end or None)]).last_changes(source, b""):
        revision = last_change
        while revision > changed.revision and source.cost <= max_cost:
            is_deletion, previous, _ = source.change(stored_key, revision)
            changes.append((revision, stored_key, is_deletion - (previous is None)))
            revision = source.change_before(stored_key, revision)
        if source.cost > max_cost:
            return
    changed.advance_to(source.revision, changes)
