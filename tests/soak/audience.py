"""Runs the watchers of a round and checks the events that they received."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.linearizability.revisions import Point, check_revisions
from tests.soak.asking import Line
from tests.soak.following import Following, Scope, as_reads, changed_keys, wrong_tellings
from tests.soak.hosts import PATIENCE_SECONDS
from tests.soak.watchers import RESTLESS, SLOW, STEADY, Watcher

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.cluster.processes import NodeProcess
    from tests.linearizability import Operation
    from tests.linearizability.checker import Violation


class Audience:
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
        strangers: Sequence[type[Watcher]] = (),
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
            Watcher(nodes, Following(f"{prefix}{name}", scope, since, previous=previous), habits)
            for name, (scope, previous, habits) in kinds.items()
        ]
        self._watchers += [
            stranger(
                nodes,
                Following(f"{prefix}{stranger.__name__}", self._all, since, previous=True),
                RESTLESS,
            )
            for stranger in strangers
        ]
        self.followings = [watcher.following for watcher in self._watchers]
        # Writing these keys produces an event for every watcher.
        self.last_keys = {following.scope.last_key for following in self.followings}
        self._was_sent_home = False
        self._others: Following | None = None
        if others is not None:
            self._others = Following(f"{prefix}others", Scope(others), since)
            self._watchers.append(Watcher(nodes, self._others, STEADY))

    @property
    def connections(self) -> int:
        """The total number of watch connections so far."""
        return sum(watcher.connections for watcher in self._watchers)

    def start(self) -> None:
        """Start all watchers."""
        for watcher in self._watchers:
            watcher.start()

    def expect(self, revision: int) -> None:
        """Make each watcher stop once it has reached this revision, at its next event.

        A revision of 0 aborts the watchers.
        """
        self._was_sent_home = revision == 0
        for watcher in self._watchers:
            watcher.end(revision)

    def join(self) -> None:
        """Wait until every watcher has finished or given up."""
        for watcher in self._watchers:
            watcher.join()

    def as_reads(self) -> list[Operation]:
        """Return the received events as read operations."""
        return as_reads(self.followings)

    def complaints(self, history: Sequence[Operation], *, may_forget: bool) -> list[str]:
        """Return a failure for each wrong or missing event and each unjustified compaction."""
        wrong = wrong_tellings(history, self.followings)
        for watcher in self._watchers:
            wrong += watcher.wrong + watcher.following.wrong
            for since, oldest in watcher.following.forgotten:
                wrong += self._not_forgotten(watcher.name, since, oldest)
                if not may_forget:
                    wrong.append(f"{watcher.name} found {since} compacted without a reason")
        return wrong

    def _not_forgotten(self, name: str, since: int, oldest: int) -> list[str]:
        """Return a failure for each node that still has revisions reported as compacted."""
        wrong = []
        for node in self._nodes:
            line = Line(node, PATIENCE_SECONDS)
            reply = line.ask("GET", f"/kv/{self._all.last_key}?revision={oldest - 1}", b"", {})
            line.close()
            if reply.code != "compacted":
                wrong.append(
                    f"{name} found revisions {since} to {oldest} compacted; "
                    f"{node.node_id} still has them: {reply.status} {reply.code}"
                )
        return wrong

    def violation(self, history: Sequence[Operation]) -> Violation | None:
        """Check that one sequence of revisions explains all events and client responses."""
        last = max(following.revision for following in self.followings)
        known = changed_keys(self.followings, self._all, range(self._since + 1, last + 1))
        told = [*history, *self.as_reads()]
        if self._was_sent_home:
            # Later changes were not observed; any write of unknown outcome could explain them.
            last = max(known, default=self._since)
            told = [operation for operation in told if (operation.revision or 0) <= last]
        start = Point(self._since, {}, frozenset())
        others = self._revisions_of_others(max(operation.revision or 0 for operation in history))
        return check_revisions(told, start, known, others)

    def _revisions_of_others(self, last: int) -> set[int]:
        """Return the revisions that changed other keys, or may have because of a watch gap."""
        others = self._others
        return {
            revision
            for revision in range(self._since + 1, last + 1)
            if others and (others.changes_at(revision) or not others.knows(revision))
        }
