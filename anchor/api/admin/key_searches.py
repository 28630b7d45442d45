"""Searches the keys for ``/metrics``, ``/doctor`` and ``/applications``, once for all callers.

A search reads the local state with the node's own permissions, on demand, and after its first run
reads only what has changed. Each caller gets a *view* of it, which is computed from memory and
depends only on keys that the caller may read. An update that is slow, or waits behind other scans,
continues in the background, and the caller gets a view of the previous state: an overloaded node
must still deliver its metrics.
"""

from __future__ import annotations

import time
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Any, Protocol

import gevent

from anchor.api.admin.service_counts import ServiceSearch
from anchor.api.kv.jobs import JobSearch
from anchor.api.store import caller_permissions
from anchor.event_loop.internal_errors import observe
from anchor.event_loop.yielding import import_in_thread
from anchor.node.reads.context import ReadContext
from anchor.replica.errors import NodeError
from anchor.security.permissions import intersect_ranges

if TYPE_CHECKING:
    from anchor.api.store import ApiStore
    from anchor.fsm import KeyRange
    from anchor.node.store import Store

WAIT_SECONDS = 2.0


class Search(Protocol):
    """The verdicts on the jobs, the services or the rollouts."""

    ranges: tuple[KeyRange, ...]  # the prefixes of the records
    is_truncated: bool
    expires: float  # the Unix time at which a verdict can change without a write

    def update(self, store: Store, revision: int) -> None:
        """Read what has changed. Raises NodeError. Views may run meanwhile."""

    def view(self, readable: tuple[KeyRange, ...]) -> dict[str, Any]:
        """Return what a caller with these permissions may know. This may yield."""


class KeySearches:
    """The searches of one node."""

    def __init__(self, store: ApiStore) -> None:
        self._store = store
        self._searches: dict[str, _Updater] = {}

    def results(self) -> dict[str, dict[str, Any]]:
        """Return the current caller's views, by the name of ``doctor``'s check.

        A view may lack problems if prefixes are ``denied``, if it ``is_truncated``, or unless it
        ``is_current``.
        """
        import_in_thread("anchor.diagnostics.failed_rollouts")
        from anchor.diagnostics.failed_rollouts import RolloutSearch  # noqa: PLC0415 - slow

        searches = self._searches = self._searches or {
            "rollouts": _Updater(RolloutSearch()),
            "services": _Updater(ServiceSearch()),
            "jobs": _Updater(JobSearch()),
        }
        revision, now = self._store.state.revision, time.time()
        outdated = [each for each in searches.values() if self._needs_update(each, revision, now)]
        deadline = monotonic() + WAIT_SECONDS
        for _ in range(2):  # The first may be a running update, which began before this request.
            updates = [each.start(self._store.unrestricted) for each in outdated]
            gevent.joinall(updates, max(0, deadline - monotonic()))
            outdated = [each for each in outdated if not each.has_reached(revision, now)]
        readable = caller_permissions(self._store).reads
        return {
            name: _view(each.search, readable, is_current=each not in outdated)
            for name, each in searches.items()
        }

    def _needs_update(self, updater: _Updater, revision: int, now: float) -> bool:
        store, search = self._store, updater.search
        if updater.revision == revision and now <= search.expires:
            return False
        within = intersect_ranges(caller_permissions(store).reads, search.ranges)
        with closing(ReadContext()) as context:
            for key_range in within:  # This reads nothing, but ``--audit-reads`` records it.
                store.reads.scan(key_range, revision, context)
        return bool(within)


def _view(search: Search, readable: tuple[KeyRange, ...], *, is_current: bool) -> dict[str, Any]:
    within = intersect_ranges(readable, search.ranges)
    coverage = {
        "denied": [each[0].decode() for each in search.ranges if each not in within],
        "is_truncated": search.is_truncated and bool(within),
        "is_current": is_current,
    }
    return search.view(readable) | coverage


@dataclass(eq=False)
class _Updater:
    """Runs one update of a search at a time."""

    search: Search
    revision: int = -1
    _task: gevent.Greenlet[..., bool] | None = None

    def has_reached(self, revision: int, now: float) -> bool:
        return self.revision >= revision and now <= self.search.expires

    def start(self, store: Store) -> gevent.Greenlet[..., bool]:
        """Return the running update, or a new one."""
        if self._task is None or self._task.ready():
            self._task = gevent.spawn(observe, "a search of the keys", partial(self._update, store))
        return self._task

    def _update(self, store: Store) -> None:
        with suppress(NodeError):
            revision = store.state.revision
            self.search.update(store, revision)
            self.revision = revision
