"""Finds the changes that a plan must not overwrite, by reading the history."""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from anchor.cli.planned_writes.plan import State

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from anchor.cli.planned_writes.plan import Plan, Step
    from anchor.client import Client
    from anchor.client.entries import HistoryChange

    OnProgress = Callable[[int], None]

MAX_REMEMBERED_CHANGES = 1000
_MAX_SINGLE_KEY_QUERIES = 16
"""So few keys are looked up one by one, because their common prefix may have many changes."""
_CHANGES_PER_QUERY = 20
"""Reading about this many changes of a prefix takes as long as the query for one key."""


class Conflict(NamedTuple):
    """A key, and its latest conflicting change if that was remembered."""

    key: bytes
    change: HistoryChange | None


class Checker(ABC):
    """Knows the conflicts that arose up to ``revision``."""

    guarded_prefix = b""
    """A prefix in which even a key outside the plan is a conflict, if there is one."""

    def __init__(self, client: Client, plan: Plan, revision: int) -> None:
        self.revision = revision
        self._client = client
        self._plan = plan
        self._changes: dict[bytes, HistoryChange | None] = {}

    def advance(
        self, revision: int | None = None, on_progress: OnProgress = lambda _: None
    ) -> None:
        """Check the history up to a revision, by default the current one. Raises ClientError.

        ``on_progress`` gets the sizes of the keys that are checked.
        """
        if revision is None or revision > self.revision:
            self.revision = self._check_until(revision, on_progress)

    def add_conflict(self, step: Step) -> None:
        """Record that a key was changed, although the history no longer shows how."""
        self._plan.states[step.number] = State.CONFLICT
        self._changes[step.key] = None

    @abstractmethod
    def has_conflicts(self) -> bool:
        """Return whether the plan must not go on."""

    @abstractmethod
    def conflicts(self) -> Iterator[Conflict]:
        """Yield the conflicts in key order."""

    @abstractmethod
    def _check_until(self, until: int | None, on_progress: OnProgress) -> int:
        """Check the changes after ``revision``, and return the last revision that was covered."""

    def _remember(self, change: HistoryChange) -> None:
        if len(self._changes) < MAX_REMEMBERED_CHANGES or change.key in self._changes:
            self._changes[change.key] = replace(change, entry=None, previous=None)


class UndoChecker(Checker):
    """A later change to a key of the plan is a conflict, unless it leaves nothing to write.

    An interrupted run is recognized by its ``message``. A key that it wrote is finished even if it
    was changed again, because otherwise one such change would block the rest for good.

    ``revisions`` has a later revision for the keys whose earlier changes do not count.
    """

    def __init__(
        self,
        client: Client,
        plan: Plan,
        revision: int,
        message: str,
        revisions: Mapping[bytes, int] | None = None,
    ) -> None:
        super().__init__(client, plan, revision)
        self._message = message
        self._revisions = revisions or {}
        self._has_work = False  # whether the first check left anything to write

    def advance(
        self, revision: int | None = None, on_progress: OnProgress = lambda _: None
    ) -> None:
        """Check the history up to a revision, by default the current one. Raises ClientError."""
        super().advance(revision, on_progress)
        self._has_work = self._has_work or State.PENDING in self._plan.states

    def has_conflicts(self) -> bool:
        """Return whether the plan must not go on."""
        return any(state in self._plan.states for state in self._conflicting_states())

    def conflicts(self) -> Iterator[Conflict]:
        """Yield the conflicts in key order."""
        for step in self._plan.steps(*self._conflicting_states()):
            yield Conflict(step.key, self._changes.get(step.key))

    def _conflicting_states(self) -> tuple[State, ...]:
        """If nothing is left to write, the undo was complete, and later changes are conflicts."""
        return (State.CONFLICT,) if self._has_work else (State.CONFLICT, State.SUPERSEDED)

    def _check_until(self, until: int | None, on_progress: OnProgress) -> int:
        """Read the log of the keys' common prefix, until a query for each key is cheaper.

        The prefix may be empty, and its log then has every change in the cluster.
        """
        plan, since, log = self._plan, self.revision, partial(self._client.log, values=True)
        if len(plan) > _MAX_SINGLE_KEY_QUERIES:
            changes = log(plan.common_prefix(), since=since, until=until, readable=True)
            until = changes.to_revision
            for count, change in enumerate(changes):
                if change.revision > since and count > _CHANGES_PER_QUERY * len(plan):
                    break
                since = change.revision
                self._check(change)
                on_progress(len(change.key))
            else:
                return until
        for key in map(plan.key, range(len(plan))):
            changes = log(key=key, since=since, until=until)
            until = changes.to_revision
            for change in changes:
                self._check(change)
            on_progress(len(key))
        return until or since

    def _check(self, change: HistoryChange) -> None:
        if change.revision <= self._revisions.get(change.key, 0):
            return
        if (step := self._plan.find(change.key)) is None:
            return
        state, is_restored = self._plan.states[step.number], step.results_in(change.entry)
        if state in {State.WRITTEN, State.SUPERSEDED}:
            state = State.WRITTEN if is_restored else State.SUPERSEDED
        elif is_restored:
            state = State.WRITTEN if change.message == self._message else State.DONE
        else:
            state = State.CONFLICT
        self._plan.states[step.number] = state
        if is_restored:
            self._changes.pop(change.key, None)
        else:
            self._remember(change)


class RevertChecker(Checker):
    """Any change below the prefix is a conflict, except to keys that a revert would ignore."""

    def __init__(self, client: Client, plan: Plan, revision: int, prefix: bytes) -> None:
        super().__init__(client, plan, revision)
        self.guarded_prefix = prefix

    def has_conflicts(self) -> bool:
        """Return whether the plan must not go on."""
        return bool(self._changes)

    def conflicts(self) -> Iterator[Conflict]:
        """Yield the first ``MAX_REMEMBERED_CHANGES`` conflicts in key order."""
        return (Conflict(key, self._changes[key]) for key in sorted(self._changes))

    def _check_until(self, until: int | None, on_progress: OnProgress) -> int:
        prefix = self.guarded_prefix
        changes = self._client.log(prefix, since=self.revision, until=until, values=True)
        for change in changes:
            is_spared = self._plan.spares(change.key, change.previous, change.entry)
            if (_alters_permanent_key(change) and not is_spared) or self._plan.find(
                change.key
            ) is not None:
                self._remember(change)
            on_progress(len(change.key))
        return changes.to_revision


def _alters_permanent_key(change: HistoryChange) -> bool:
    old, new = (
        None if entry is None or entry.expires else entry.value
        for entry in (change.previous, change.entry)
    )
    return old != new
