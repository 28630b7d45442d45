"""Healthy watchers of one prefix, and the writes that they must receive."""

from __future__ import annotations

import itertools
import time

from tests.soak.heavy.checks import check_requests, check_watcher
from tests.soak.heavy.client import Job
from tests.soak.heavy.context import StepContext
from tests.soak.hosts import Host
from tests.support.waiting import POLL_SECONDS

MAX_WAIT_SECONDS = 30.0  # an event that has not arrived by then counts as missed
KEYS = 4
MAX_REPORTED = 3  # of a hundred watchers with the same problem


class Watchers:
    """Watchers that read promptly and know all nodes. Add them before the first write."""

    def __init__(self, context: StepContext, prefix: str) -> None:
        self.prefix = prefix
        self._context = context
        self._watches: list[Job] = []
        self._writes: list[Job] = []
        self._keys = itertools.cycle(f"{prefix}{number}" for number in range(KEYS))

    def add(self, api: str, node: Host, count: int = 1) -> None:
        context = self._context
        nodes = context.hosts.starting_at(node)
        self._watches += [
            context.client.start("watch", api, nodes, key=self.prefix, since=context.revision)
            for _ in range(count)
        ]

    def write(self, api: str, node: Host, size: int) -> Job:
        """Start a put of one watched key."""
        job = self._context.client.start("put", api, [node], values={next(self._keys): size})
        self._writes.append(job)
        return job

    def await_events(self) -> None:
        """Wait until every watcher has the last acknowledged write, or MAX_WAIT_SECONDS."""
        last = max(record.revision for job in self._writes for record in job.result().records)
        stopwatch = self._context.stopwatch
        deadline = stopwatch.seconds + MAX_WAIT_SECONDS
        for watch in self._watches:
            while stopwatch.seconds < deadline and not any(
                record.revision >= last for event in watch.reports for record in event.records
            ):
                time.sleep(POLL_SECONDS)

    def check(self) -> list[str]:
        """Wait for the outstanding writes and events, and return the violations."""
        self.await_events()
        impact, seconds_between = self._context.impact, self._context.stopwatch.seconds_between
        writes = [job.result() for job in self._writes]
        events = [(f"{job.name} of {self.prefix}", list(job.reports)) for job in self._watches]
        streams = [report for _, reports in events for report in reports]
        deliveries = [
            violation
            for name, reports in events
            for violation in check_watcher(name, reports, writes, impact, seconds_between)
        ]
        if len(deliveries) > MAX_REPORTED:
            deliveries[MAX_REPORTED:] = [f"watch: {len(deliveries) - MAX_REPORTED} more like these"]
        return [
            *check_requests(f"puts of {self.prefix}", writes, impact),
            *check_requests(f"watches of {self.prefix}", streams, impact),
            *deliveries,
        ]
