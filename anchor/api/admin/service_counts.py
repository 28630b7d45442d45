"""Counts the instances below ``services/`` by state, for ``/metrics`` and ``/doctor``.

The counts cover the keys that the caller may read, in the local state. They are computed on demand,
and again only after one of those keys has changed. A count that is slow, or waits behind other
scans, continues in the background, and the caller gets the previous result: an overloaded node
must still deliver its metrics.
"""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from contextlib import closing, suppress
from functools import lru_cache, partial
from typing import TYPE_CHECKING, TypeAlias

import gevent

from anchor.api.kv.service_states import StateReader, key_ranges
from anchor.api.store import caller_permissions
from anchor.conventions import instances
from anchor.conventions.instance_states import FAILING, LOST
from anchor.node.consistency import Consistency
from anchor.node.reads.context import ReadContext
from anchor.node.reads.history import HistoryRequest
from anchor.replica.errors import NodeError
from anchor.security.access_policy import current_caller
from anchor.security.permissions import intersect_ranges

if TYPE_CHECKING:
    from anchor.api.store import ApiStore
    from anchor.fsm import KeyRange
    from anchor.security.access_policy import Caller

MAX_SERVICES = 100
OTHERS = "(others)"  # No service can have this name.
WAIT_SECONDS = 2.0
_MAX_TALLIES = 8  # one for each set of permissions
_PREFIX = instances.PREFIX.encode()
_RANGES = key_ranges(_PREFIX)

Counts: TypeAlias = dict[str, Counter[str]]
"""By service and state, problems first. ``OTHERS`` sums the services beyond ``MAX_SERVICES``."""


class ServiceCounter:
    """Shares the counts between callers who may read the same keys."""

    def __init__(self, store: ApiStore) -> None:
        self._store = store
        self._tally_of = lru_cache(_MAX_TALLIES)(partial(_Tally, store))

    def count(self) -> tuple[Counts, bool]:
        """Return the current caller's counts, and whether they are current and cover all keys."""
        ranges = intersect_ranges(caller_permissions(self._store).reads, _RANGES)
        tally, revision = self._tally_of(ranges), self._store.state.revision
        if tally.revision != revision:
            tally.refresh()
        return tally.counts, ranges == _RANGES and tally.revision >= revision


class _Tally:
    """The last counts for some key ranges, and the revision at which they were true."""

    def __init__(self, store: ApiStore, ranges: tuple[KeyRange, ...]) -> None:
        self._store = store
        self._ranges = ranges
        self._update: gevent.Greenlet[..., None] | None = None
        self.counts: Counts = {}
        self.revision = 0

    def refresh(self) -> None:
        if self._update is None or self._update.ready():
            self._update = gevent.spawn(self._update_as, current_caller.get())
        self._update.join(WAIT_SECONDS)

    def _update_as(self, caller: Caller) -> None:
        current_caller.set(caller)
        with suppress(NodeError), closing(ReadContext()) as context:
            revision = self._store.state.revision
            if not self.counts or self._may_have_changed(revision):
                reads = self._store.reads
                self.counts = _count(StateReader(reads, _PREFIX, self._ranges, revision, context))
            self.revision = revision

    def _may_have_changed(self, revision: int) -> bool:
        if not self._store.state.compacted < self.revision <= revision:
            return True
        request = HistoryRequest.first_change(self._ranges, self.revision, revision)
        page = self._store.reads.history_changes(request, Consistency.STALE, WAIT_SECONDS)
        return bool(page.items) or page.cursor is not None


def _count(reader: StateReader) -> Counts:
    counts: Counts = defaultdict(Counter)
    others: Counter[str] = Counter()
    for _, each in reader.states():
        counts[each.instance.service][each.state] += 1
        others[each.state] += 1

    def rank(service: str) -> tuple[bool, str]:
        reader.context.yielder.maybe_yield()
        return counts[service].keys().isdisjoint((FAILING, LOST)), service

    named = {name: counts[name] for name in heapq.nsmallest(MAX_SERVICES, counts, key=rank)}
    for states in named.values():
        others -= states
    return named | {OTHERS: others} if others else named
