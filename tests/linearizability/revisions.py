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
from itertools import accumulate, islice
from types import MappingProxyType
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from tests.linearizability.checker import STATES_MAX, Violation, in_order
from tests.linearizability.history import Kind, Operation, Outcome

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
    from collections.abc import Set as AbstractSet

ALL_KEYS = "all keys"

Held: TypeAlias = "tuple[str | None, int | None]"
"""A value and its ETag, which is None if no response returned it."""


class Step(NamedTuple):
    """An operation, or all operations of a transaction, which take effect at one instant."""

    operations: tuple[Operation, ...]

    @property
    def began(self) -> float:
        """The time of the request."""
        return self.operations[0].began

    @property
    def due(self) -> float:
        """The latest time at which the step can have taken effect."""
        return self.operations[0].due

    @property
    def is_put(self) -> bool:
        """Whether the step certainly created a revision."""
        return any(o.kind is Kind.PUT and o.outcome is Outcome.DONE for o in self.operations)


class Point(NamedTuple):
    """A state of the search: the store after a prefix of an order."""

    revision: int
    keys: Mapping[str, Held]
    lost: frozenset[int]  # the steps of unknown outcome in that prefix

    @property
    def values(self) -> dict[str, str | None]:
        """The value of each key."""
        return {key: value for key, (value, _) in self.keys.items()}


EMPTY = Point(1, {}, frozenset())

Known: TypeAlias = "Mapping[int, AbstractSet[str]]"
"""The keys that each revision changed."""

NOTHING: Known = MappingProxyType({})

Guess: TypeAlias = "Callable[[int], Mapping[str, str | None]]"
"""Returns the likely values of the keys at a revision."""

_LOOKED_AHEAD = 50  # required writes to consider when pruning; more would cost more than they save


def check_revisions(
    history: Iterable[Operation],
    start: Point = EMPTY,
    known: Known = NOTHING,
    others: AbstractSet[int] = frozenset(),
    *,
    guess: Guess | None = None,
    states_max: int = STATES_MAX,
) -> Violation | None:
    """Return a violation, or None if some order explains the history."""
    search = _Search(steps_of(history), start, known, others)
    return search.out_of_order() or search.run(states_max, guess)


def steps_of(history: Iterable[Operation]) -> list[Step]:
    """Group the operations by transaction."""
    steps: dict[object, list[Operation]] = defaultdict(list)
    for number, operation in enumerate(history):
        if operation.outcome is not Outcome.UNKNOWN or operation.kind is not Kind.GET:
            steps[operation.together or number].append(operation)
    return [Step(tuple(operations)) for operations in steps.values()]


class _Search:
    def __init__(
        self, steps: Sequence[Step], start: Point, known: Known, others: AbstractSet[int]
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
        self._first_due: dict[int, Step | None] = {self._last + 1: None}
        for revision in range(self._last, start.revision - 1, -1):
            later = self._first_due[revision + 1]
            here = [*self._at.get(revision, ()), *([later] if later else [])]
            self._first_due[revision] = min(here, key=lambda step: step.due, default=None)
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

    def _is_read_later(self, keys: Iterable[str], point: Point) -> bool:
        """Return whether a later read sees a current value, so that it cannot change yet."""
        held = [(key, point.keys[key][0]) for key in keys if key in point.keys]
        return any(self._read_until.get(each, 0) > point.revision for each in held)

    def _has_room(self, point: Point) -> bool:
        """Return whether enough free revisions remain for the writes that are required soon."""
        free, first, count = self._free, self._start.revision, 0
        begin = bisect_right(self._needed, (point.revision, len(self._lost)))
        for until, number in islice(self._needed, begin, begin + _LOOKED_AHEAD):
            count += number not in point.lost
            if free[until - first] - free[point.revision - first] < count:
                return False
        return True

    def out_of_order(self) -> Violation | None:
        """Detect a response with an earlier revision than one returned before its request."""
        for revision, steps in self._at.items():
            for step in steps:
                # A step that sees a put comes after it, although both have the same revision.
                other = self._first_due[revision if step.is_put else revision + 1]
                if other is not None and other.due < step.began:
                    why = (
                        f"{step.operations[0].client} got revision {revision} after "
                        f"{other.operations[0].client} had already got revision "
                        f"{other.operations[0].revision}"
                    )
                    return violation(why, [other, step])
        return None

    def run(self, states_max: int, guess: Guess | None) -> Violation | None:
        """Search for an order, and return a violation if there is none."""
        start = self._start
        waiting = [start] if agree(self._at.get(start.revision, ()), start.keys) else []
        reached = 0
        furthest = start.revision - (not waiting)
        # Many orders of the unknown writes lead to the same state, which is expanded only once.
        seen: set[tuple[int, frozenset[tuple[str, Held]], frozenset[int]]] = set()
        while waiting:
            point = waiting.pop()
            here = point.revision, frozenset(point.keys.items()), point.lost
            if here in seen:
                continue
            seen.add(here)
            reached += 1
            furthest = max(furthest, point.revision)
            if point.revision == self._last:
                return None
            if not self._has_room(point):
                continue
            if reached > states_max:
                return self._stuck(furthest, f"undecided after {states_max} states", undecided=True)
            following = list(self._next(point))
            if guess is not None and len(following) > 1:
                guessed = guess(point.revision + 1)
                following.sort(key=lambda each: each.values == guessed)
            waiting += following
        return self._stuck(furthest, f"nothing explains revision {furthest + 1}")

    def _next(self, point: Point) -> Iterator[Point]:
        """Yield the possible next states. One step creates the revision; the others observe it."""
        revision = point.revision + 1
        here, first_due = self._at.get(revision, []), self._first_due[revision]
        is_of_others = revision in self._others and not self._known.get(revision)
        if is_of_others and agree(here, point.keys):
            yield point._replace(revision=revision)
        changes: list[tuple[Step, frozenset[int]]] = [(step, point.lost) for step in here]
        if not any(step.is_put for step in here):
            changes += [
                (step, point.lost | {number})
                for number, step in enumerate(self._lost)
                if number not in point.lost
            ]
        for step, lost in changes:
            is_late = first_due is not None and first_due.due < step.began
            keys = None if is_late else after(step, point.keys)
            if keys is None:
                continue
            others = [other for other in here if other is not step]
            changed = changed_by(step, point.keys, keys)
            is_known = changed == self._known.get(revision, changed)
            is_possible = changed and is_known and not self._is_read_later(changed, point)
            if is_possible and agree(others, keys):
                yield Point(revision, keys, lost)

    def _stuck(self, furthest: int, why: str, *, undecided: bool = False) -> Violation:
        claimed = next((r for r in range(furthest + 1, self._last + 1) if r in self._at), 0)
        here = self._at.get(claimed, [])
        before = self._at.get(furthest, [])
        return violation(why, here, [*before, *self._lost], undecided=undecided)


def violation(
    why: str, steps: Iterable[Step], others: Iterable[Step] = (), *, undecided: bool = False
) -> Violation:
    """Build a violation from the conflicting steps and their context."""
    between = [operation for step in steps for operation in step.operations]
    beside = [operation for step in others for operation in step.operations]
    return Violation(ALL_KEYS, why, in_order([*between, *beside]), tuple(between), undecided)


def changed_by(
    step: Step, before: Mapping[str, Held], after: Mapping[str, Held]
) -> AbstractSet[str]:
    """Return the keys that a step changed."""
    keys = {operation.key for operation in step.operations}
    return {key for key in keys if before.get(key) != after.get(key)}


def agree(steps: Iterable[Step], keys: Mapping[str, Held]) -> bool:
    """Return whether all steps are consistent with this state and leave it unchanged."""
    return all(after(step, keys) == keys for step in steps)


def after(step: Step, keys: Mapping[str, Held]) -> Mapping[str, Held] | None:
    """Return the state after a step, or None if the step's result is impossible."""
    operations = step.operations
    conditions = [may_be(keys.get(o.key), o.expected) for o in operations if o.expected is not None]
    if any(operation.outcome is Outcome.REFUSED for operation in operations):
        is_possible = any(may_fail for _, may_fail in conditions)
        return keys if is_possible and found_as_told(operations, keys) else None
    if not all(may_hold for may_hold, _ in conditions):
        return None
    changed = dict(keys)
    for operation in operations:
        if operation.kind is Kind.PUT:
            changed[operation.key] = (operation.value, operation.etag)
        elif operation.kind is Kind.DELETE:
            changed.pop(operation.key, None)
    return changed if found_as_told(operations, changed) else None


def found_as_told(operations: Iterable[Operation], keys: Mapping[str, Held]) -> bool:
    """Return whether the reads and the ETags of rejections match this state."""
    for operation in operations:
        held = keys.get(operation.key)
        if operation.kind is Kind.GET and operation.value != (held and held[0]):
            return False
        tells_etag = operation.etag is not None or operation.value is None
        if operation.kind is not Kind.GET:
            tells_etag = operation.outcome is Outcome.REFUSED and operation.together is None
        if tells_etag and not may_be(held, operation.etag or 0)[0]:
            return False
    return True


def may_be(held: Held | None, etag: int) -> tuple[bool, bool]:
    """Return whether the key may have this ETag (0 if absent), and whether it may not."""
    if held is None:
        return etag == 0, etag != 0
    if held[1] is None:
        return etag != 0, True
    return held[1] == etag, held[1] != etag
