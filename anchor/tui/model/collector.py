"""Accumulates poll results on the UI thread and builds the view model for each frame."""

from __future__ import annotations

import datetime as dt
from collections import deque
from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.settings import split_address
from anchor.tui.model.cluster import Cluster, Sighting, cluster_of
from anchor.tui.model.poller import Answered, Failed, Finding, Happened
from anchor.tui.model.rates import Traffic
from anchor.tui.model.view_model import Report

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.tui.model.status import Event

EVENTS_KEPT = 2000


class Observatory:
    """Stores poll results, derives the cluster from them and discovers further endpoints."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        self._given = tuple(endpoints)
        scheme, separator, _ = self._given[0].rpartition("://")
        self._scheme = scheme + separator  # also used for discovered members
        self._sightings = {endpoint: Sighting(endpoint) for endpoint in endpoints}
        self._events: dict[str, deque[Event]] = {}
        self._merged: tuple[Event, ...] | None = None
        self._traffic = Traffic()
        self._cluster = Cluster()
        self._leader_since: float | None = None

    def take(self, finding: Finding) -> None:
        """Record a result from a poller."""
        seen = self._sightings.get(finding.endpoint)
        if seen is None:
            return  # this endpoint is no longer polled
        match finding:
            case Answered(endpoint, at, status):
                self._sightings[endpoint] = replace(
                    seen, status=status, heard_at=at, failing_since=None, error=""
                )
                self._traffic.note(status.node_id, at, status.requests)
            case Failed(endpoint, at, error):
                since = at if seen.failing_since is None else seen.failing_since
                self._sightings[endpoint] = replace(seen, failing_since=since, error=error)
                if seen.status is not None:
                    self._traffic.fall_silent(seen.status.node_id)
            case Happened(endpoint, events):
                kept = self._events.setdefault(endpoint, deque(maxlen=EVENTS_KEPT))
                kept.extend(events)
                self._merged = None
                return
        self._look(finding.at)

    def _look(self, now: float) -> None:
        before, self._cluster = self._cluster, cluster_of(list(self._sightings.values()), now)
        if before.members and before.leader_id != self._cluster.leader_id:
            self._leader_since = now

    @property
    def has_leader(self) -> bool:
        return self._cluster.leader_id is not None

    def endpoints(self) -> tuple[str, ...]:
        """Return the endpoints to poll: the given ones, plus the members that they do not cover."""
        reached = {
            sighting.status.node_id
            for endpoint, sighting in self._sightings.items()
            if sighting.status is not None and endpoint in self._given
        }
        told = {
            self._scheme + member.http_address: member.id
            for member in self._cluster.members
            if member.id not in reached and _can_be_dialled(member.http_address)
        }
        wanted = {**told, **dict.fromkeys(self._given, "")}
        for endpoint, member_id in wanted.items():
            self._sightings.setdefault(endpoint, Sighting(endpoint, member_id=member_id))
        for endpoint in self._sightings.keys() - wanted.keys():
            del self._sightings[endpoint]
            self._events.pop(endpoint, None)
        return tuple(wanted)

    def addresses(self) -> tuple[str, ...]:
        """Return the endpoints for requests: the leader, then reachable nodes, then the rest."""

        def promise(sighting: Sighting) -> tuple[bool, bool]:
            status = sighting.status
            leads = status is not None and status.node_id == self._cluster.leader_id
            return not (leads and sighting.is_fresh), not sighting.is_fresh

        return tuple(each.endpoint for each in sorted(self._sightings.values(), key=promise))

    def endpoint_of(self, member_id: str) -> str:
        """Return a member's endpoint, or the best other one if the member is unreachable."""
        member = self._cluster.member(member_id)
        is_there = member is not None and member.status_is_fresh
        return member.endpoint if member is not None and is_there else self.addresses()[0]

    def report(self, now: float, clock: dt.datetime) -> Report:
        """Return the view model for this moment."""
        self._cluster = cluster_of(list(self._sightings.values()), now)
        return Report(
            now, clock, self._cluster, self._traffic, self._all_events(), self._leader_since
        )

    def _all_events(self) -> tuple[Event, ...]:
        """Merge the events of all nodes, by time."""
        if self._merged is None:
            of_nodes = []
            for endpoint, events in self._events.items():
                seen = self._sightings.get(endpoint)
                node_id = seen.status.node_id if seen and seen.status else ""
                of_nodes += [replace(event, node_id=node_id) for event in events]
            beginning = dt.datetime.min.replace(tzinfo=dt.UTC)
            self._merged = tuple(sorted(of_nodes, key=lambda event: event.time or beginning))
        return self._merged


def _can_be_dialled(address: str) -> bool:
    """Return whether an address reported by a node is well-formed."""
    try:
        split_address(address)
    except ValueError:
        return False
    return True
