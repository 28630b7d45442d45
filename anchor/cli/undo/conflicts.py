"""Finds the changes that a plan must not overwrite, by reading the history."""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from anchor.cli.undo.plan import State

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.cli.undo.plan import Plan
    from anchor.client import Client
    from anchor.client.history.changes import HistoryChange

MAX_REMEMBERED_CHANGES = 1000
_MAX_SINGLE_KEY_QUERIES = 16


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
        self._changes: dict[bytes, HistoryChange] = {}

    def advance(self, revision: int | None = None) -> None:
        """Check the history up to a revision, by default the current one. Raises ClientError."""
        revision = self._client.revision_at("now") if revision is None else revision
        if revision > self.revision:
            self._check(revision)
            self.revision = revision

    @abstractmethod
    def has_conflicts(self) -> bool:
        """Return whether the plan must not go on."""

    @abstractmethod
    def conflicts(self) -> Iterator[Conflict]:
        """Yield the conflicts in key order."""

    @abstractmethod
    def _check(self, until: int) -> None: ...

    def _remember(self, change: HistoryChange) -> None:
        if len(self._changes) < MAX_REMEMBERED_CHANGES or change.key in self._changes:
            self._changes[change.key] = replace(change, entry=None, previous=None)


class UndoChecker(Checker):
    """A later change to a key of the plan is a conflict, unless it leaves nothing to write.

    An interrupted run is recognized by its ``message``. A key that it wrote is finished even if it
    was changed again, because otherwise one such change would block the rest for good.
    """

    def __init__(self, client: Client, plan: Plan, revision: int, message: str) -> None:
        super().__init__(client, plan, revision)
        self._message = message
        self._has_work = False  # whether the first check left anything to write

    def advance(self, revision: int | None = None) -> None:
        """Check the history up to a revision, by default the current one. Raises ClientError."""
        super().advance(revision)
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

    def _check(self, until: int) -> None:
        states = self._plan.states
        for change in self._later_changes(until):
            if (step := self._plan.find(change.key)) is None:
                continue
            state, is_restored = states[step.number], step.results_in(change.entry)
            if state in {State.WRITTEN, State.SUPERSEDED}:
                state = State.WRITTEN if is_restored else State.SUPERSEDED
            elif is_restored:
                state = State.WRITTEN if change.message == self._message else State.DONE
            else:
                state = State.CONFLICT
            states[step.number] = state
            if is_restored:
                self._changes.pop(change.key, None)
            else:
                self._remember(change)

    def _later_changes(self, until: int) -> Iterator[HistoryChange]:
        """Yield each key's changes in order. A few keys are not looked for among all others."""
        plan, since, log = self._plan, self.revision, self._client.log
        if len(plan) > _MAX_SINGLE_KEY_QUERIES:
            yield from log(plan.common_prefix(), since=since, until=until, values=True, readable=True)
            return
        for number in range(len(plan)):
            yield from log(key=plan.key(number), since=since, until=until, values=True)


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

    def _check(self, until: int) -> None:
        prefix = self.guarded_prefix
        for change in self._client.log(prefix, since=self.revision, until=until, values=True):
            if _alters_permanent_key(change) or self._plan.find(change.key) is not None:
                self._remember(change)


def _alters_permanent_key(change: HistoryChange) -> bool:
    old, new = (
        None if entry is None or entry.expires else entry.value
        for entry in (change.previous, change.entry)
    )
    return old != new
