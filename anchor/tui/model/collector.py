"""Accumulates poll results on the UI thread and builds the view model for each frame."""

from __future__ import annotations

import datetime as dt
import threading
import time
from collections import deque
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, TypeAlias

from anchor.client import Client, ClientError, Refused
from anchor.client.core.backoff import Delays
from anchor.client.core.responses import is_overload
from anchor.settings import split_address
from anchor.tui.model.cluster import Cluster, Sample, ViewModel, build_cluster
from anchor.tui.model.rates import ClusterRates
from anchor.tui.model.status import Event, Status, parse_events, parse_status

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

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
                self._rates.record(status.node_id, at, status.requests)
            case PollFailed(endpoint, at, error):
                since = at if known.failing_since is None else known.failing_since
                self._samples[endpoint] = replace(known, failing_since=since, error=error)
                if known.status is not None:
                    self._rates.mark_unreachable(known.status.node_id)
            case EventsReceived(endpoint, events):
                buffer = self._events.setdefault(endpoint, deque(maxlen=MAX_EVENTS))
                buffer.extend(events)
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
            sample.status.node_id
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
            leads = status is not None and status.node_id == self._cluster.leader_id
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
                node_id = known.status.node_id if known and known.status else ""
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


# --------------------------------------------------------------------- poller
# Polls the members, with two threads each so that no member delays another.
#
# One thread polls ``/status`` at a fixed interval. The other long-polls ``/events``, which also
# detects a crashed node at once. Both run until stopped, and back off while the node is
# unreachable. Results go to a thread-safe callback.

POLL_SECONDS = 1.0
FAST_POLL_SECONDS = 0.25
"""The poll interval while there is no leader."""

STATUS_TIMEOUT_SECONDS = 1.0
"""A node that takes longer to return its status counts as unreachable."""

MAX_BACKOFF_INTERVALS = 4
"""The longest back-off for an unreachable node, in poll intervals."""

LONG_POLL_SECONDS = 20.0
NO_EVENTS_SECONDS = 60.0
"""The retry delay for an older node that has no ``/events``."""


@dataclass(frozen=True, slots=True)
class StatusReceived:
    """A node returned its status."""

    endpoint: str
    at: float
    status: Status


@dataclass(frozen=True, slots=True)
class PollFailed:
    """A status request failed."""

    endpoint: str
    at: float
    error: str


@dataclass(frozen=True, slots=True)
class EventsReceived:
    """A node returned new events."""

    endpoint: str
    events: tuple[Event, ...]


PollResult: TypeAlias = StatusReceived | PollFailed | EventsReceived


class Poller:
    """Polls one endpoint."""

    def __init__(
        self, endpoint: str, callback: Callable[[PollResult], None], client: Client
    ) -> None:
        self.endpoint = endpoint
        self.interval_seconds = POLL_SECONDS
        self._callback = callback
        self._client = client
        self._poll_requested = threading.Event()
        self._reachable = threading.Event()
        self._stopped = threading.Event()
        for run in (self._poll_status, self._poll_events):
            threading.Thread(target=run, daemon=True, name=f"{endpoint} {run.__name__}").start()

    def poll_now(self) -> None:
        """Poll now instead of at the next interval."""
        self._poll_requested.set()

    def stop(self) -> None:
        """Stop polling, without waiting for a request in progress."""
        self._stopped.set()
        self._poll_requested.set()
        self._reachable.set()
        self._client.close()

    def _poll_status(self) -> None:
        delays = self._delays()
        while not self._stopped.is_set():
            try:
                status = parse_status(
                    self._client.status(self.endpoint, timeout=STATUS_TIMEOUT_SECONDS)
                )
            except ClientError as error:
                seconds = delays.next()
                self._reachable.clear()
                self._callback(PollFailed(self.endpoint, time.monotonic(), str(error)))
            else:
                delays.reset()
                # Polls are aligned, so that a frame shows all nodes at one instant.
                interval = self.interval_seconds
                seconds = interval - time.monotonic() % interval
                self._reachable.set()
                self._callback(StatusReceived(self.endpoint, time.monotonic(), status))
            self._poll_requested.wait(seconds)
            self._poll_requested.clear()

    def _delays(self) -> Delays:
        return Delays(FAST_POLL_SECONDS, MAX_BACKOFF_INTERVALS * POLL_SECONDS)

    def _poll_events(self) -> None:
        since, delays = 0, self._delays()
        while not self._stopped.is_set():
            self._reachable.wait()
            if self._stopped.is_set():
                return
            try:
                response = self._client.events(self.endpoint, since, wait=LONG_POLL_SECONDS)
            except Refused as error:
                self._stopped.wait(delays.next() if is_overload(error) else NO_EVENTS_SECONDS)
                continue
            except ClientError:
                self._reachable.clear()
                self.poll_now()  # the node may be down, so check its status
                self._stopped.wait(delays.next())
                continue
            delays.reset()
            events, since = parse_events(response, since)
            if events:
                self._callback(EventsReceived(self.endpoint, events))
            else:
                self._stopped.wait(POLL_SECONDS)  # a stopping node responds at once; do not spin


class PollerGroup:
    """Keeps one poller for each endpoint."""

    def __init__(self, callback: Callable[[PollResult], None]) -> None:
        self._callback = callback
        self._pollers: dict[str, Poller] = {}

    def set_endpoints(self, endpoints: Iterable[str], *, fast: bool) -> None:
        """Poll exactly these endpoints, at the short interval if ``fast``."""
        wanted = set(endpoints)
        for endpoint in self._pollers.keys() - wanted:
            self._pollers.pop(endpoint).stop()
        for endpoint in wanted - self._pollers.keys():
            client = Client([endpoint], timeout=STATUS_TIMEOUT_SECONDS, sessions=False)
            self._pollers[endpoint] = Poller(endpoint, self._callback, client)
        for poller in self._pollers.values():
            poller.interval_seconds = FAST_POLL_SECONDS if fast else POLL_SECONDS

    def poll_now(self) -> None:
        """Poll all endpoints now."""
        for poller in self._pollers.values():
            poller.poll_now()

    def stop(self) -> None:
        self.set_endpoints((), fast=False)
