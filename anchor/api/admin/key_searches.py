"""Caches what ``/metrics`` and ``/doctor`` search for in the keys.

A search covers the keys that the caller may read, in the local state. It runs on demand, and again
only after one of its keys has changed or its result ``expires``. A search that is slow, or waits
behind other scans, continues in the background, and the caller gets the previous result: an
overloaded node must still deliver its metrics.
"""

from __future__ import annotations

import time
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any

import gevent

from anchor.api.admin import service_counts
from anchor.api.kv.jobs import search_jobs
from anchor.api.store import caller_permissions
from anchor.event_loop.internal_errors import observe
from anchor.event_loop.request_trace import client_address
from anchor.event_loop.yielding import import_in_thread
from anchor.node.consistency import Consistency
from anchor.node.reads.history import HistoryRequest
from anchor.replica.errors import NodeError
from anchor.security.access_policy import current_caller
from anchor.security.permissions import intersect_ranges, merge_ranges

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.api.store import ApiStore
    from anchor.fsm import KeyRange
    from anchor.security.access_policy import Caller

WAIT_SECONDS = 2.0
_MAX_PERMISSION_SETS = 8

type _Ranges = tuple[KeyRange, ...]
type _Found = tuple[dict[str, Any], Sequence[KeyRange]]
"""A search's result, and the keys on which it depends."""


class KeySearches:
    """Shares the results between callers who may read the same keys."""

    def __init__(self, store: ApiStore) -> None:
        self._store = store
        self._searches_of = lru_cache(_MAX_PERMISSION_SETS)(self._new_searches)

    def _new_searches(self, readable: _Ranges) -> dict[str, _Search]:
        return {
            "rollouts": _Search(self._store, readable, _search_rollouts),
            "services": _Search(self._store, readable, service_counts.search_services),
            "jobs": _Search(self._store, readable, search_jobs),
        }

    def results(self) -> dict[str, dict[str, Any]]:
        """Return the current caller's results, by the name of ``doctor``'s check.

        Each says whether it ``is_current``, and has no other field until its first search ends.
        """
        searches = self._searches_of(caller_permissions(self._store).reads)
        revision = self._store.state.revision
        updates = [each.refresh() for each in searches.values() if each.may_be_outdated(revision)]
        gevent.joinall(updates, WAIT_SECONDS)
        return {
            name: (each.result or {}) | {"is_current": each.is_current}
            for name, each in searches.items()
        }


def _search_rollouts(store: ApiStore, readable: _Ranges) -> _Found:
    import_in_thread("anchor.diagnostics.failed_rollouts")
    from anchor.diagnostics.failed_rollouts import find_failed_rollouts  # noqa: PLC0415 - slow

    return find_failed_rollouts(store, readable)


@dataclass
class _Search:
    """The last result for some permissions, and the revision at which it was true."""

    store: ApiStore
    readable: _Ranges
    run: Callable[[ApiStore, _Ranges], _Found]
    result: dict[str, Any] | None = None
    revision: int = -1
    is_current: bool = False  # whether the last update has succeeded
    _inputs: _Ranges = ()
    _update: gevent.Greenlet[..., bool] | None = None

    def may_be_outdated(self, revision: int) -> bool:
        return self.revision != revision or self._has_expired()

    def _has_expired(self) -> bool:
        expires = (self.result or {}).get("expires")
        return expires is not None and time.time() > expires

    def refresh(self) -> gevent.Greenlet[..., bool]:
        if self._update is None or self._update.ready():
            self.is_current = False
            update = partial(self._update_as, current_caller.get(), client_address.get())
            self._update = gevent.spawn(observe, "a search of the keys", update)
        return self._update

    def _update_as(self, caller: Caller, address: str) -> None:
        current_caller.set(caller)
        client_address.set(address)
        with suppress(NodeError):
            revision = self.store.state.revision
            if self._has_expired() or self._may_have_changed(revision):
                result, inputs = self.run(self.store, self.readable)
                if caller_permissions(self.store).reads != self.readable:
                    return  # The result may have keys that its other callers must not see.
                self.result = result
                self._inputs = intersect_ranges(self.readable, merge_ranges(inputs))
            self.revision, self.is_current = revision, True

    def _may_have_changed(self, revision: int) -> bool:
        if not (self._inputs and self.store.state.compacted < self.revision <= revision):
            return True
        request = HistoryRequest.first_change(self._inputs, self.revision, revision)
        page = self.store.reads.history_changes(request, Consistency.STALE, WAIT_SECONDS)
        return bool(page.items) or page.cursor is not None
