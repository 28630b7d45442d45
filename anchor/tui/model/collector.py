"""Accumulates poll results on the UI thread and builds the view model for each frame."""

from __future__ import annotations

import datetime as dt
from collections import deque
from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.settings import split_address
from anchor.tui.model.cluster import Cluster, Sample, build_cluster
from anchor.tui.model.poller import EventsReceived, PollFailed, PollResult, StatusReceived
from anchor.tui.model.rates import ClusterRates
from anchor.tui.model.view_model import ViewModel

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.tui.model.status import Event

MAX_EVENTS = 2000


class Collector:
    """Stores poll results, derives the cluster from them and discovers further endpoints."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        self._given = tuple(endpoints)
        scheme, separator, _ = self._given[0].rpartition("://")
        self._scheme = scheme + separator  # also used for discovered members
        self._samples = {endpoint: Sample(endpoint) for endpoint in endpoints}
        self._events: dict[str, deque[Event]] = {}
        self._merged: tuple[Event, ...] | None = None
        self._rates = ClusterRates()
        self._cluster = Cluster()
        self._leader_since: float | None = None

    def record(self, result: PollResult) -> None:
        """Record a result from a poller."""
        known = self._samples.get(result.endpoint)
        if known is None:
            return  # this endpoint is no longer polled
        match result:
            case StatusReceived(endpoint, at, status):
                self._samples[endpoint] = replace(
                    known, status=status, received_at=at, failing_since=None, error=""
                )
                self._rates.record(status["node_id"], at, status["requests"])
            case PollFailed(endpoint, at, error, cause):
                since = at if known.failing_since is None else known.failing_since
                self._samples[endpoint] = replace(
                    known, failing_since=since, error=error, cause=cause
                )
                if known.status is not None:
                    self._rates.mark_unreachable(known.status["node_id"])
            case EventsReceived(endpoint, events):
                received = set(events)  # A restarted poller reads all events again.
                earlier = [each for each in self._events.get(endpoint, ()) if each not in received]
                self._events[endpoint] = deque([*earlier, *events], MAX_EVENTS)
                self._merged = None
                return
        self._update_cluster(result.at)

    def _update_cluster(self, now: float) -> None:
        before, self._cluster = self._cluster, build_cluster(list(self._samples.values()), now)
        if before.members and before.leader_id != self._cluster.leader_id:
            self._leader_since = now

    @property
    def has_leader(self) -> bool:
        return self._cluster.leader_id is not None

    def endpoints(self) -> tuple[str, ...]:
        """Return the endpoints to poll: the given ones, plus the members that they do not cover."""
        reached = {
            sample.status["node_id"]
            for endpoint, sample in self._samples.items()
            if sample.status is not None and endpoint in self._given
        }
        discovered = {
            self._scheme + member.http_address: member.id
            for member in self._cluster.members
            if member.id not in reached and _is_valid_address(member.http_address)
        }
        wanted = {**discovered, **dict.fromkeys(self._given, "")}
        for endpoint, member_id in wanted.items():
            self._samples.setdefault(endpoint, Sample(endpoint, member_id=member_id))
        for endpoint in self._samples.keys() - wanted.keys():
            del self._samples[endpoint]
            self._events.pop(endpoint, None)
        return tuple(wanted)

    def addresses(self) -> tuple[str, ...]:
        """Return the endpoints for requests: the leader, then reachable nodes, then the rest."""

        def preference(sample: Sample) -> tuple[bool, bool]:
            status = sample.status
            leads = status is not None and status["node_id"] == self._cluster.leader_id
            return not (leads and sample.is_fresh), not sample.is_fresh

        return tuple(item.endpoint for item in sorted(self._samples.values(), key=preference))

    def endpoint_of(self, member_id: str) -> str:
        """Return a member's endpoint, or the best other one if the member is unreachable."""
        member = self._cluster.member(member_id)
        is_reachable = member is not None and member.status_is_fresh
        return member.endpoint if member is not None and is_reachable else self.addresses()[0]

    def view_model(self, now: float, clock: dt.datetime) -> ViewModel:
        """Return the view model for this moment."""
        self._cluster = build_cluster(list(self._samples.values()), now)
        return ViewModel(
            now, clock, self._cluster, self._rates, self._all_events(), self._leader_since
        )

    def _all_events(self) -> tuple[Event, ...]:
        """Merge the events of all nodes, by time."""
        if self._merged is None:
            all_events = []
            for endpoint, events in self._events.items():
                known = self._samples.get(endpoint)
                node_id = known.status["node_id"] if known and known.status else ""
                all_events += [replace(event, node_id=node_id) for event in events]
            earliest = dt.datetime.min.replace(tzinfo=dt.UTC)
            self._merged = tuple(sorted(all_events, key=lambda event: event.time or earliest))
        return self._merged


def _is_valid_address(address: str) -> bool:
    """Return whether an address reported by a node is well-formed."""
    try:
        split_address(address)
    except ValueError:
        return False
    return True
