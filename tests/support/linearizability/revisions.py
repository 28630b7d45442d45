"""Checks linearizability across all keys, using the revisions in the responses.

Each change increments the store's revision by one, however many keys it touches, and every response
states its revision. The order of all completed operations is therefore known. The search only has
to place the writes of unknown outcome: every revision that no response claims must be one of them.
A transaction is one step on all its keys.

The search starts from an empty store at revision 1, or from ``start``. ``known`` has the exact set
of keys that a revision changed, for example from a watch. Revisions in ``others`` may have changed
keys outside the history. With many unknown outcomes there are too many orders to try; ``guess``
then suggests the values at each revision, which are tried first and checked like any others. The
package's other recording rules apply too.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from itertools import accumulate, islice
from types import MappingProxyType
from typing import NamedTuple

from tests.support.linearizability.checker import MAX_STATES, Violation, by_start_time
from tests.support.linearizability.history import Kind, Operation, Outcome

ALL_KEYS = "all keys"

type Versioned = tuple[str | None, int | None]
"""A value and its ETag, which is None if no response returned it."""


class Step(NamedTuple):
    """An operation, or all operations of a transaction, which take effect at one instant."""

    operations: tuple[Operation, ...]

    @property
    def began(self) -> float:
        """The time of the request."""
        return self.operations[0].began

    @property
    def deadline(self) -> float:
        """The latest time at which the step can have taken effect."""
        return self.operations[0].deadline

    @property
    def is_put(self) -> bool:
        """Whether the step certainly created a revision."""
        return any(o.kind is Kind.PUT and o.outcome is Outcome.DONE for o in self.operations)


class State(NamedTuple):
    """A state of the search: the store after a prefix of an order."""

    revision: int
    keys: Mapping[str, Versioned]
    lost: frozenset[int]  # the steps of unknown outcome in that prefix

    @property
    def values(self) -> dict[str, str | None]:
        """The value of each key."""
        return {key: value for key, (value, _) in self.keys.items()}


EMPTY = State(1, {}, frozenset())

type ChangedKeys = Mapping[int, AbstractSet[str]]
"""The keys that each revision changed."""

NOTHING: ChangedKeys = MappingProxyType({})

type Guess = Callable[[int], Mapping[str, str | None]]
"""Returns the likely values of the keys at a revision."""

_LOOKAHEAD = 50  # required writes to consider when pruning; more would cost more than they save


def check_revisions(
    history: Iterable[Operation],
    start: State = EMPTY,
    known: ChangedKeys = NOTHING,
    others: AbstractSet[int] = frozenset(),
    *,
    guess: Guess | None = None,
    max_states: int = MAX_STATES,
) -> Violation | None:
    """Return a violation, or None if some order explains the history."""
    search = _Search(steps_of(history), start, known, others)
    return search.out_of_order() or search.run(max_states, guess)


def steps_of(history: Iterable[Operation]) -> list[Step]:
    """Group the operations by transaction."""
    steps: dict[object, list[Operation]] = defaultdict(list)
    for number, operation in enumerate(history):
        if operation.outcome is not Outcome.UNKNOWN or operation.kind is not Kind.GET:
            steps[operation.transaction or number].append(operation)
    return [Step(tuple(operations)) for operations in steps.values()]


class _Search:
    def __init__(
        self, steps: Sequence[Step], start: State, known: ChangedKeys, others: AbstractSet[int]
    ) -> None:
        self._start = start
        self._known = known
        self._others = others
        self._at: dict[int, list[Step]] = defaultdict(list)
        self._lost: list[Step] = []
        for step in steps:
            revision = step.operations[0].revision
            if revision is None:
                self._lost.append(step)
            else:
                self._at[max(revision, start.revision)].append(step)
        self._last = max(self._at, default=start.revision)
        # For each revision, the step with the earliest deadline at that revision or later.
        self._earliest_deadline: dict[int, Step | None] = {self._last + 1: None}
        for revision in range(self._last, start.revision - 1, -1):
            later = self._earliest_deadline[revision + 1]
            here = [*self._at.get(revision, ()), *([later] if later else [])]
            self._earliest_deadline[revision] = min(
                here, key=lambda step: step.deadline, default=None
            )
        self._look_ahead()

    def _look_ahead(self) -> None:
        """Derive constraints on the unknown writes from later reads, since values are unique."""
        self._read_until: dict[tuple[str, str | None], int] = {}
        read_from: dict[tuple[str, str | None], int] = {}
        for revision in sorted(self._at):
            for step in self._at[revision]:
                for operation in step.operations:
                    if operation.kind is Kind.GET and operation.value is not None:
                        read = operation.key, operation.value
                        self._read_until[read] = revision
                        read_from.setdefault(read, revision)
        # Unknown writes whose value was read, with the revision by which each must be applied.
        self._needed: list[tuple[int, int]] = []
        done: set[int] = set()  # applied before the start
        for number, step in enumerate(self._lost):
            put = [(o.key, o.value) for o in step.operations if o.kind is Kind.PUT]
            if any(self._start.keys.get(key, (None, None))[0] == value for key, value in put):
                done.add(number)
                continue
            if reads := [read_from[each] for each in put if each in read_from]:
                self._needed.append((min(reads), number))
        self._needed.sort()
        self._start = self._start._replace(lost=self._start.lost | done)
        # The cumulative number of revisions that are free for unknown writes.
        free = (
            not any(step.is_put for step in self._at.get(revision, ()))
            for revision in range(self._start.revision + 1, self._last + 1)
        )
        self._free = [*accumulate(free, initial=0)]

    def _is_read_later(self, keys: Iterable[str], state: State) -> bool:
        """Return whether a later read sees a current value, so that it cannot change yet."""
        stored = [(key, state.keys[key][0]) for key in keys if key in state.keys]
        return any(self._read_until.get(each, 0) > state.revision for each in stored)

    def _has_free_revisions(self, state: State) -> bool:
        """Return whether enough free revisions remain for the writes that are required soon."""
        free, first, count = self._free, self._start.revision, 0
        begin = bisect_right(self._needed, (state.revision, len(self._lost)))
        for until, number in islice(self._needed, begin, begin + _LOOKAHEAD):
            count += number not in state.lost
            if free[until - first] - free[state.revision - first] < count:
                return False
        return True

    def out_of_order(self) -> Violation | None:
        """Detect a response with an earlier revision than one returned before its request."""
        for revision, steps in self._at.items():
            for step in steps:
                # A step that sees a put comes after it, although both have the same revision.
                other = self._earliest_deadline[revision if step.is_put else revision + 1]
                if other is not None and other.deadline < step.began:
                    reason = (
                        f"{step.operations[0].client} got revision {revision} after "
                        f"{other.operations[0].client} had already got revision "
                        f"{other.operations[0].revision}"
                    )
                    return violation(reason, [other, step])
        return None

    def run(self, max_states: int, guess: Guess | None) -> Violation | None:
        """Search for an order, and return a violation if there is none."""
        start = self._start
        stack = [start] if agree(self._at.get(start.revision, ()), start.keys) else []
        reached = 0
        furthest = start.revision - (not stack)
        # Many orders of the unknown writes lead to the same state, which is expanded only once.
        seen: set[tuple[int, frozenset[tuple[str, Versioned]], frozenset[int]]] = set()
        while stack:
            state = stack.pop()
            here = state.revision, frozenset(state.keys.items()), state.lost
            if here in seen:
                continue
            seen.add(here)
            reached += 1
            furthest = max(furthest, state.revision)
            if state.revision == self._last:
                return None
            if not self._has_free_revisions(state):
                continue
            if reached > max_states:
                return self._stuck(furthest, f"undecided after {max_states} states", undecided=True)
            successors = list(self._next(state))
            if guess is not None and len(successors) > 1:
                guessed = guess(state.revision + 1)
                successors.sort(key=lambda each: each.values == guessed)
            stack += successors
        return self._stuck(furthest, f"nothing explains revision {furthest + 1}")

    def _next(self, state: State) -> Iterator[State]:
        """Yield the possible next states. One step creates the revision; the others observe it."""
        revision = state.revision + 1
        here, earliest = self._at.get(revision, []), self._earliest_deadline[revision]
        is_external = revision in self._others and not self._known.get(revision)
        if is_external and agree(here, state.keys):
            yield state._replace(revision=revision)
        changes: list[tuple[Step, frozenset[int]]] = [(step, state.lost) for step in here]
        if not any(step.is_put for step in here):
            changes += [
                (step, state.lost | {number})
                for number, step in enumerate(self._lost)
                if number not in state.lost
            ]
        for step, lost in changes:
            is_late = earliest is not None and earliest.deadline < step.began
            keys = None if is_late else after(step, state.keys)
            if keys is None:
                continue
            others = [other for other in here if other is not step]
            changed = changed_by(step, state.keys, keys)
            is_known = changed == self._known.get(revision, changed)
            is_possible = changed and is_known and not self._is_read_later(changed, state)
            if is_possible and agree(others, keys):
                yield State(revision, keys, lost)

    def _stuck(self, furthest: int, reason: str, *, undecided: bool = False) -> Violation:
        claimed = next((r for r in range(furthest + 1, self._last + 1) if r in self._at), 0)
        here = self._at.get(claimed, [])
        before = self._at.get(furthest, [])
        return violation(reason, here, [*before, *self._lost], undecided=undecided)


def violation(
    reason: str, steps: Iterable[Step], others: Iterable[Step] = (), *, undecided: bool = False
) -> Violation:
    """Build a violation from the conflicting steps and their context."""
    involved = [operation for step in steps for operation in step.operations]
    context = [operation for step in others for operation in step.operations]
    return Violation(
        ALL_KEYS, reason, by_start_time([*involved, *context]), tuple(involved), undecided
    )


def changed_by(
    step: Step, before: Mapping[str, Versioned], after: Mapping[str, Versioned]
) -> AbstractSet[str]:
    """Return the keys that a step changed."""
    keys = {operation.key for operation in step.operations}
    return {key for key in keys if before.get(key) != after.get(key)}


def agree(steps: Iterable[Step], keys: Mapping[str, Versioned]) -> bool:
    """Return whether all steps are consistent with this state and leave it unchanged."""
    return all(after(step, keys) == keys for step in steps)


def after(step: Step, keys: Mapping[str, Versioned]) -> Mapping[str, Versioned] | None:
    """Return the state after a step, or None if the step's result is impossible."""
    operations = step.operations
    conditions = [
        may_have_etag(keys.get(o.key), o.expected) for o in operations if o.expected is not None
    ]
    if any(operation.outcome is Outcome.REJECTED for operation in operations):
        is_possible = any(may_fail for _, may_fail in conditions)
        return keys if is_possible and matches_results(operations, keys) else None
    if not all(may_hold for may_hold, _ in conditions):
        return None
    changed = dict(keys)
    for operation in operations:
        if operation.kind is Kind.PUT:
            changed[operation.key] = (operation.value, operation.etag)
        elif operation.kind is Kind.DELETE:
            changed.pop(operation.key, None)
    return changed if matches_results(operations, changed) else None


def matches_results(operations: Iterable[Operation], keys: Mapping[str, Versioned]) -> bool:
    """Return whether the reads and the ETags of rejections match this state."""
    for operation in operations:
        stored = keys.get(operation.key)
        if operation.kind is Kind.GET and operation.value != (stored and stored[0]):
            return False
        has_etag = operation.etag is not None or operation.value is None
        if operation.kind is not Kind.GET:
            has_etag = operation.outcome is Outcome.REJECTED and operation.transaction is None
        if has_etag and not may_have_etag(stored, operation.etag or 0)[0]:
            return False
    return True


def may_have_etag(stored: Versioned | None, etag: int) -> tuple[bool, bool]:
    """Return whether the key may have this ETag (0 if absent), and whether it may not."""
    if stored is None:
        return etag == 0, etag != 0
    if stored[1] is None:
        return etag != 0, True
    return stored[1] == etag, stored[1] != etag
