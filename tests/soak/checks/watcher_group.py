"""Runs the watchers of a round and checks the events that they received."""

from __future__ import annotations

from collections.abc import Sequence

from tests.soak.checks.watch_log import Scope, WatchLog, as_reads, changed_keys, check_events
from tests.soak.hosts import HANG_TIMEOUT_SECONDS
from tests.soak.workloads.watchers import RESTLESS, SLOW, STEADY, Watcher
from tests.support.cluster.http_connection import HttpConnection
from tests.support.cluster.processes import NodeProcess
from tests.support.linearizability import Operation
from tests.support.linearizability.checker import Violation
from tests.support.linearizability.revisions import State, check_revisions


class WatcherGroup:
    """Watchers of the whole ``prefix``, of a part of it, and of a single key.

    All start after revision ``since``, when none of these keys exists yet. One more watches the
    prefix ``others``, whose keys are in no history, to identify their revisions. ``extra_watchers``
    watch the whole prefix through other APIs.
    """

    def __init__(
        self,
        nodes: Sequence[NodeProcess],
        prefix: str,
        since: int,
        others: str | None = None,
        extra_watchers: Sequence[type[Watcher]] = (),
    ) -> None:
        self._nodes = nodes
        self._since = since
        self._all = Scope(prefix)
        part, first = Scope(f"{prefix}1"), Scope(f"{prefix}0", is_prefix=False)
        kinds = {
            "steady": (self._all, False, STEADY),
            "slow": (self._all, True, SLOW),
            "restless": (self._all, True, RESTLESS),
            "partial": (part, False, RESTLESS),
            "single": (first, True, STEADY),
        }
        self._watchers = [
            Watcher(nodes, WatchLog(f"{prefix}{name}", scope, since, previous=previous), behavior)
            for name, (scope, previous, behavior) in kinds.items()
        ]
        self._watchers += [
            watcher_type(
                nodes,
                WatchLog(f"{prefix}{watcher_type.__name__}", self._all, since, previous=True),
                RESTLESS,
            )
            for watcher_type in extra_watchers
        ]
        self.logs = [watcher.log for watcher in self._watchers]
        # Writing these keys produces an event for every watcher.
        self.last_keys = {log.scope.last_key for log in self.logs}
        self._was_aborted = False
        self._others: WatchLog | None = None
        if others is not None:
            self._others = WatchLog(f"{prefix}others", Scope(others), since)
            self._watchers.append(Watcher(nodes, self._others, STEADY))

    @property
    def connections(self) -> int:
        """The total number of watch connections so far."""
        return sum(watcher.connections for watcher in self._watchers)

    def start(self) -> None:
        """Start all watchers."""
        for watcher in self._watchers:
            watcher.start()

    def stop_at(self, revision: int) -> None:
        """Make each watcher stop once it has reached this revision, at its next event.

        A revision of 0 aborts the watchers.
        """
        self._was_aborted = revision == 0
        for watcher in self._watchers:
            watcher.stop_at(revision)

    def join(self) -> None:
        """Wait until every watcher has finished or given up."""
        for watcher in self._watchers:
            watcher.join()

    def as_reads(self) -> list[Operation]:
        """Return the received events as read operations."""
        return as_reads(self.logs)

    def failures(self, history: Sequence[Operation], *, may_compact: bool) -> list[str]:
        """Return a failure for each wrong or missing event and each unjustified compaction."""
        failures = check_events(history, self.logs)
        for watcher in self._watchers:
            failures += watcher.failures + watcher.log.failures
            if not may_compact and (revisions := watcher.log.without_previous):
                failures.append(f"{watcher.name} got no previous values at revisions {revisions}")
            for since, oldest in watcher.log.gaps:
                failures += self._check_compacted(watcher.name, since, oldest)
                if not may_compact:
                    failures.append(f"{watcher.name} found {since} compacted without a reason")
        return failures

    def _check_compacted(self, name: str, since: int, oldest: int) -> list[str]:
        """Return a failure for each node that still has revisions reported as compacted."""
        failures = []
        for node in self._nodes:
            connection = HttpConnection(node, HANG_TIMEOUT_SECONDS)
            reply = connection.request(
                "GET", f"/kv/{self._all.last_key}?revision={oldest - 1}", b"", {}
            )
            connection.close()
            if reply.code != "compacted":
                failures.append(
                    f"{name} found revisions {since} to {oldest} compacted; "
                    f"{node.node_id} still has them: {reply.status} {reply.code}"
                )
        return failures

    def violation(self, history: Sequence[Operation]) -> Violation | None:
        """Check that one sequence of revisions explains all events and client responses."""
        last = max(log.revision for log in self.logs)
        known = changed_keys(self.logs, self._all, range(self._since + 1, last + 1))
        operations = [*history, *self.as_reads()]
        if self._was_aborted:
            # Later changes were not observed; any write of unknown outcome could explain them.
            last = max(known, default=self._since)
            operations = [
                operation for operation in operations if (operation.revision or 0) <= last
            ]
        start = State(self._since, {}, frozenset())
        others = self._revisions_of_others(max(operation.revision or 0 for operation in history))
        return check_revisions(operations, start, known, others)

    def _revisions_of_others(self, last: int) -> set[int]:
        """Return the revisions that changed other keys, or may have because of a watch gap."""
        others = self._others
        return {
            revision
            for revision in range(self._since + 1, last + 1)
            if others and (others.changes_at(revision) or not others.covers(revision))
        }
