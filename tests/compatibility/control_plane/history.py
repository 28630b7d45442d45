"""What the clients of one collection observed, and the checks of those observations.

A state maps each object's name to its ``resourceVersion``. The watch supplies the order of changes:
it must contain every acknowledged write, and replaying it up to the revision of a list must produce
exactly that list. The apiserver can end a watch with 410 Gone, and the client then starts a new
segment from a list. Nothing is checked in the gap between two segments, so callers limit the gaps.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

State = dict[str, int]
ADDED, MODIFIED, DELETED = "ADDED", "MODIFIED", "DELETED"


class Change(NamedTuple):
    """A write or a watch event. The response to a delete has no revision, so that write has 0."""

    kind: str
    name: str
    revision: int


class Listing(NamedTuple):
    """The result of a list, and the revision of the last write acknowledged before it began."""

    kind: str
    revision: int
    items: list[tuple[str, int]]
    min_revision: int = 0


@dataclass
class Segment:
    """A list, and the events that followed it without a gap."""

    start: Listing
    events: list[Change] = field(default_factory=list)
    end: int = 0  # the revision of the last event or bookmark

    def state_at(self, revision: int) -> State:
        """Replay the events up to a revision."""
        state = dict(self.start.items)
        for event in self.events:
            if event.revision <= revision:
                _apply(state, event)
        return state


@dataclass
class History:
    """All observations of a collection. No write follows a failed write of the same object."""

    acknowledged: list[Change] = field(default_factory=list)
    failed: dict[str, str] = field(default_factory=dict)  # kind by name; it may have been applied
    segments: list[Segment] = field(default_factory=list)
    listings: list[Listing] = field(default_factory=list)

    def violations(self, stored: State) -> list[str]:
        """Check everything against the final state, once the watch has received the last write."""
        return [*self._lost_writes(stored), *self._wrong_events(), *self._wrong_listings()]

    def share_in_gaps(self) -> float:
        """Return the share of the creates and updates that no watch had to deliver."""
        writes = [write for write in self.acknowledged if write.kind != DELETED]
        return sum(self._is_in_gap(write, {}) for write in writes) / len(writes)

    def _lost_writes(self, stored: State) -> Iterator[str]:
        expected: State = {}
        for write in self.acknowledged:
            _apply(expected, write)
        for name in sorted(expected.keys() | stored.keys()):
            before, found = expected.get(name, 0), stored.get(name, 0)
            failed = self.failed.get(name)
            is_explained = not found if failed == DELETED else failed and found > before
            if found != before and not is_explained:
                yield f"lost write: {name} has revision {found or None}, not {before or None}"

    def _wrong_events(self) -> Iterator[str]:
        for segment in self.segments:
            revisions = [segment.start.revision, *(event.revision for event in segment.events)]
            for earlier, later in pairwise(revisions):
                if later <= earlier:
                    yield f"event out of order: revision {later} follows {earlier}"
        received = {
            event._replace(revision=0) if event.kind == DELETED else event
            for segment in self.segments
            for event in segment.events
        }
        written: State = {}
        for write in self.acknowledged:
            if write not in received and not self._is_in_gap(write, written):
                yield f"missed event: {write}"
            _apply(written, write)
        for event in sorted(received.difference(self.acknowledged)):
            if self.failed.get(event.name) != event.kind:
                yield f"event without a write: {event}"

    def _is_in_gap(self, write: Change, written: State) -> bool:
        for earlier, later in pairwise(self.segments):
            if write.kind != DELETED:
                if earlier.end < write.revision <= later.start.revision:
                    return True
            elif write.name not in dict(later.start.items) and (
                write.name in earlier.state_at(earlier.end)
                or earlier.end < written[write.name] <= later.start.revision
            ):
                return True
        return False

    def _wrong_listings(self) -> Iterator[str]:
        for kind, revision, items, min_revision in self.listings:
            if revision < min_revision:
                yield f"stale list: a {kind} has revision {revision}, below {min_revision}"
            segment = next((s for s in self.segments[::-1] if s.start.revision <= revision), None)
            if segment is None or (segment is not self.segments[-1] and revision > segment.end):
                continue
            expected = segment.state_at(revision).items()
            if sorted(items) != sorted(expected):
                difference = sorted(expected ^ set(items)) or "a duplicate"
                yield f"wrong list: a {kind} at {revision} differs from the watch in {difference}"


def _apply(state: State, change: Change) -> None:
    if change.kind == DELETED:
        state.pop(change.name, None)
    else:
        state[change.name] = change.revision
