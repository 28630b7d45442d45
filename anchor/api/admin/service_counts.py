"""Counts the instances below ``services/`` by state, for ``/metrics`` and ``/doctor``."""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from contextlib import closing
from typing import TYPE_CHECKING

from anchor.api.kv.service_states import StateReader, key_ranges
from anchor.conventions import instances
from anchor.conventions.instance_states import FAILING, HEALTHY, LOST
from anchor.conventions.replacements import KeyEvent, count_replaced
from anchor.fsm.encoding.records import decode_value
from anchor.node.consistency import Consistency
from anchor.node.reads.context import ReadContext
from anchor.node.reads.history import HistoryRequest
from anchor.security.permissions import intersect_ranges, merge_ranges, prefix_range

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.conventions.instance_states import InstanceState
    from anchor.fsm import KeyRange
    from anchor.node.store import Store

MAX_SERVICES = 100
OTHERS = "(others)"  # No service can have this name.
REPLACED = "replaced"  # Such instances are not counted as lost.
_MAX_DOWN = 5000  # Further instances are never counted as replaced.
_HISTORY_PAGES, _PAGE_CHANGES = 20, 250
_TIMEOUT_SECONDS = 2.0
_PREFIX = instances.PREFIX.encode()
_RANGES = key_ranges(_PREFIX)

type Counts = dict[str, Counter[str]]
"""By service and state, problems first. ``OTHERS`` sums the services beyond ``MAX_SERVICES``."""


def search_services(
    store: Store, readable: tuple[KeyRange, ...]
) -> tuple[dict[str, object], tuple[KeyRange, ...]]:
    """Return the ``counts`` and the ``denied`` prefixes, and their inputs. Raises NodeError."""
    ranges = intersect_ranges(readable, _RANGES)
    with closing(ReadContext()) as context:
        counts = _count(StateReader(store.reads, _PREFIX, ranges, store.state.revision, context))
    denied = [each[0].decode() for each in _RANGES if each not in ranges]
    return {"counts": counts, "denied": denied}, _RANGES


def _count(reader: StateReader) -> Counts:
    counts: Counts = defaultdict(Counter)
    others: Counter[str] = Counter()
    down: dict[str, list[InstanceState]] = defaultdict(list)
    for _, each in reader.states():
        counts[each.instance.service][each.state] += 1
        others[each.state] += 1
        if each.state != HEALTHY and others.total() - others[HEALTHY] <= _MAX_DOWN:
            down[each.instance.service].append(each)
    reader.context.close()  # Reading the history may need its scan slot.
    for name, events in _recent_events(reader, (n for n in down if counts[n][LOST])).items():
        reader.context.yielder.maybe_yield()
        replaced = count_replaced(down[name], events)
        change = Counter({LOST: -replaced, REPLACED: replaced})
        counts[name] += change
        others += change

    def rank(service: str) -> tuple[bool, bool, str]:
        reader.context.yielder.maybe_yield()
        states = counts[service]
        return states.keys().isdisjoint((FAILING, LOST)), HEALTHY in states, service

    named = {name: counts[name] for name in heapq.nsmallest(MAX_SERVICES, counts, key=rank)}
    for states in named.values():
        others -= states
    return named | {OTHERS: others} if others else named


def _recent_events(reader: StateReader, services: Iterable[str]) -> dict[str, list[KeyEvent]]:
    """Return when the services' last instances came and went, oldest first."""
    names = {b"%b%b/" % (_PREFIX, name.encode()): name for name in services}
    ranges = intersect_ranges(reader.ranges, merge_ranges(map(prefix_range, names)))
    if not ranges:
        return {}
    request = HistoryRequest(ranges, limit=_PAGE_CHANGES, with_values=True, descending=True)
    events: dict[str, list[KeyEvent]] = defaultdict(list)
    for _ in range(_HISTORY_PAGES):
        page = reader.reads.history_changes(request, Consistency.STALE, _TIMEOUT_SECONDS)
        for each in page.items:
            is_update = each.record and decode_value(each.record).version > 1
            if is_update or each.revision > reader.revision:
                continue
            name = names.get(each.key.rpartition(b"/")[0] + b"/")
            if name and each.stamp.time_ms:
                events[name].append(KeyEvent(each.key, each.kind, each.stamp.time_ms / 1000))
        if page.cursor is None:
            break
        request = request._replace(cursor=page.cursor)
        reader.context.yielder.maybe_yield()
    return {name: found[::-1] for name, found in events.items()}
