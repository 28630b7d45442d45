"""Counts the instances below ``services/`` by state, for ``/metrics`` and ``/doctor``."""

from __future__ import annotations

import math
import os
from collections import Counter
from contextlib import closing
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import TYPE_CHECKING, Any

from anchor.api.kv.service_states import StateReader, key_ranges
from anchor.conventions import instances
from anchor.conventions.instance_states import (
    HEALTHY,
    LOST,
    PROBLEMS,
    REPLACED,
    instance_key,
    state_keys,
    verdict_of,
)
from anchor.conventions.replacements import KeyEvent, find_replaced
from anchor.diagnostics.record_index import changed_keys, keys_within
from anchor.event_loop.yielding import yielding
from anchor.node.reads.context import ReadContext
from anchor.security.permissions import contains_key, intersect_ranges, merge_ranges

if TYPE_CHECKING:
    from anchor.conventions.instance_states import InstanceState
    from anchor.fsm import KeyRange
    from anchor.node.store import Store

MAX_INSTANCES = 50_000
MAX_SERVICES = 100  # without a problem that the metrics name
OTHERS = "(others)"  # No service can have this name.
_MAX_CHANGED_SERVICES = 100  # Beyond that, all are read again.
_PREFIX = instances.PREFIX.encode()
_RANGES = key_ranges(_PREFIX)

type _Ranges = tuple[KeyRange, ...]
type Counts = dict[str, Counter[str]]
"""By service and state."""


class ServiceSearch:
    """The ``counts`` of each service, and how many services have each of the ``verdicts``."""

    def __init__(self) -> None:
        self.ranges, self.is_truncated, self.expires = _RANGES, False, math.inf
        self._services: dict[str, _Service] = {}
        self._revision = -1

    def update(self, store: Store, revision: int) -> None:
        """Read the services that have changed."""
        names = _changed_services(store, self._revision, revision)
        if names and not self.is_truncated:
            ranges = merge_ranges(each for name in names for each in _ranges_of(name))
            kept = {name: each for name, each in self._services.items() if name not in names}
            services = kept | _read(store, ranges, revision)
            if _size(services) <= MAX_INSTANCES:
                self._services, self._revision = dict(sorted(services.items())), revision
                return
        if names is None or names:
            self._services = dict(sorted(_read(store, _RANGES, revision).items()))
            self.is_truncated = _size(self._services) > MAX_INSTANCES
        self._revision = revision

    def view(self, readable: _Ranges) -> dict[str, Any]:
        """Count the instances whose keys are readable."""
        within = intersect_ranges(readable, _RANGES)
        counts: Counts = {}
        for name, service in yielding(self._services.items() if within else ()):
            own = service.ranges if within == _RANGES else intersect_ranges(within, service.ranges)
            if states := service.count(own):
                counts[name] = states
        verdicts = Counter(map(verdict_of, yielding(counts.values())))
        tally = {"verdicts": verdicts, "ok": verdicts[HEALTHY], "total": len(counts)}
        return {"counts": counts, **tally}


@dataclass
class _Service:
    """One service at one revision, and its counts for each part of it that a caller may read."""

    ranges: _Ranges
    healthy: list[bytes] = field(default_factory=list)  # the keys, in order
    down: list[InstanceState] = field(default_factory=list)
    events: list[KeyEvent] = field(default_factory=list)
    _counts: dict[_Ranges, Counter[str]] = field(default_factory=dict)

    def count(self, readable: _Ranges) -> Counter[str]:
        if readable not in self._counts:
            down = [
                each
                for each in yielding(self.down)
                if all(contains_key(readable, key) for key in (each.key, *state_keys(each.key)))
            ]
            events = [each for each in self.events if contains_key(readable, each.key)]
            replaced = len(find_replaced(down, events))
            counts = Counter(each.state for each in down)
            healthy = len(keys_within(self.healthy, readable))
            counts.update({HEALTHY: healthy, LOST: -replaced, REPLACED: replaced})
            self._counts[readable] = +counts
        return self._counts[readable]


def with_few_labels(counts: Counts) -> Counts:
    """Sum the services without a problem as ``OTHERS``, apart from the first ``MAX_SERVICES``."""
    well = (name for name in yielding(counts) if verdict_of(counts[name]) not in PROBLEMS)
    named, others = dict(counts), Counter[str]()
    for name in islice(well, MAX_SERVICES, None):
        others.update(named.pop(name))
    return named | {OTHERS: others} if others else named


def _ranges_of(service: str) -> _Ranges:
    return key_ranges(b"%b%b/" % (_PREFIX, os.fsencode(service)))


def _size(services: dict[str, _Service]) -> int:
    return sum(len(each.healthy) + len(each.down) for each in services.values())


def _changed_services(store: Store, since: int, until: int) -> set[str] | None:
    """Return the names, or None if any service may have changed."""
    names: set[str] = set()
    for key in changed_keys(store, _RANGES, since, until):
        if key is None or len(names) > _MAX_CHANGED_SERVICES:
            return None
        name, *rest = (instance_key(key) or key).removeprefix(_PREFIX).split(b"/")
        if len(rest) == 1:
            names.add(os.fsdecode(name))
    return names


def _read(store: Store, ranges: _Ranges, revision: int) -> dict[str, _Service]:
    with closing(ReadContext()) as context:
        return _count(StateReader(store.reads, _PREFIX, ranges, revision, context))


def _count(reader: StateReader) -> dict[str, _Service]:
    """Read the services, up to the first instance that exceeds the limit."""
    services: dict[str, _Service] = {}
    for _, each in islice(reader.states(), MAX_INSTANCES + 1):
        name = each.instance.service
        service = services.get(name) or services.setdefault(name, _Service(_ranges_of(name)))
        if each.state == HEALTHY:
            service.healthy.append(each.key)
        else:  # The metadata may be large.
            service.down.append(replace(each, instance=replace(each.instance, meta={})))
    reader.context.close()  # Reading the history may need its scan slot.
    with_losses = {
        b"%b%b/" % (_PREFIX, name.encode()): service
        for name, service in yielding(services.items())
        if any(each.state == LOST for each in service.down)
    }
    for directory, events in reader.recent_events(with_losses).items():
        if directory in with_losses:  # Deeper keys belong to another root.
            with_losses[directory].events = events
    return services
