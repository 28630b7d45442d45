"""Whether one order explains a history on all of its keys, where answers tell revisions.

A store has one revision more with each change, however many keys that changes, and every answer
says as of which revision it is. So the order of all that was answered is known. What has to be
found is the place of those requests that got no answer: each revision that nobody was told to have
made is one of theirs. Transactions are judged as one step on all their keys.

It starts from an empty store at revision 1, or from what is said to have been there first. Who
followed the changes knows which keys a revision changed, and no others: where that is ``known``, an
order has to agree. Revisions of ``others`` may have changed keys that nobody in the history uses.
Where many got no answer there are too many orders to try. Who has an idea of what the keys held at
each revision gives that as a ``guess``: it is tried first, and judged like any other.
Other rules for who records a history are those of the package's manual.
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
"""A value and its etag; None if no answer told it."""


class Step(NamedTuple):
    """What takes effect at one instant: an operation, or those of a transaction."""

    operations: tuple[Operation, ...]

    @property
    def began(self) -> float:
        """When it was asked for."""
        return self.operations[0].began

    @property
    def due(self) -> float:
        """When it must have happened, if it has at all."""
        return self.operations[0].due

    @property
    def is_put(self) -> bool:
        """Whether it made a revision for certain."""
        return any(o.kind is Kind.PUT and o.outcome is Outcome.DONE for o in self.operations)


class Point(NamedTuple):
    """How far an order got."""

    revision: int
    keys: Mapping[str, Held]
    lost: frozenset[int]  # which of those without an answer are in it

    @property
    def values(self) -> dict[str, str | None]:
        """What the keys hold."""
        return {key: value for key, (value, _) in self.keys.items()}


EMPTY = Point(1, {}, frozenset())

Known: TypeAlias = "Mapping[int, AbstractSet[str]]"
"""Which keys a revision changed."""

NOTHING: Known = MappingProxyType({})

Guess: TypeAlias = "Callable[[int], Mapping[str, str | None]]"
"""Gives the values that keys may have had at a revision."""

_LOOKED_AHEAD = 50  # writes that must have happened soon: more would cost more than they save


def check_revisions(
    history: Iterable[Operation],
    start: Point = EMPTY,
    known: Known = NOTHING,
    others: AbstractSet[int] = frozenset(),
    *,
    guess: Guess | None = None,
    states_max: int = STATES_MAX,
) -> Violation | None:
    """Find what no order explains; None if there is one."""
    search = _Search(steps_of(history), start, known, others)
    return search.out_of_order() or search.run(states_max, guess)


def steps_of(history: Iterable[Operation]) -> list[Step]:
    """Put the operations of each transaction together."""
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
        # Whose end comes first of all from a revision on.
        self._first_due: dict[int, Step | None] = {self._last + 1: None}
        for revision in range(self._last, start.revision - 1, -1):
            later = self._first_due[revision + 1]
            here = [*self._at.get(revision, ()), *([later] if later else [])]
            self._first_due[revision] = min(here, key=lambda step: step.due, default=None)
        self._look_ahead()

    def _look_ahead(self) -> None:
        """Note what later answers say about those without one: a value is put once only."""
        self._read_until: dict[tuple[str, str | None], int] = {}
        read_from: dict[tuple[str, str | None], int] = {}
        for revision in sorted(self._at):
            for step in self._at[revision]:
                for operation in step.operations:
                    if operation.kind is Kind.GET and operation.value is not None:
                        read = operation.key, operation.value
                        self._read_until[read] = revision
                        read_from.setdefault(read, revision)
        # By when each of these must have happened.
        self._needed: list[tuple[int, int]] = []
        done: set[int] = set()  # before the start
        for number, step in enumerate(self._lost):
            put = [(o.key, o.value) for o in step.operations if o.kind is Kind.PUT]
            if any(self._start.keys.get(key, (None, None))[0] == value for key, value in put):
                done.add(number)
                continue
            if reads := [read_from[each] for each in put if each in read_from]:
                self._needed.append((min(reads), number))
        self._needed.sort()
        self._start = self._start._replace(lost=self._start.lost | done)
        # How many revisions up to each may be theirs.
        free = (
            not any(step.is_put for step in self._at.get(revision, ()))
            for revision in range(self._start.revision + 1, self._last + 1)
        )
        self._free = [*accumulate(free, initial=0)]

    def _is_read_later(self, keys: Iterable[str], point: Point) -> bool:
        """Whether what one of these keys holds is read after that: then it is not changed yet."""
        held = [(key, point.keys[key][0]) for key in keys if key in point.keys]
        return any(self._read_until.get(each, 0) > point.revision for each in held)

    def _has_room(self, point: Point) -> bool:
        """Whether there are revisions enough for those that must have happened soon."""
        free, first, count = self._free, self._start.revision, 0
        begin = bisect_right(self._needed, (point.revision, len(self._lost)))
        for until, number in islice(self._needed, begin, begin + _LOOKED_AHEAD):
            count += number not in point.lost
            if free[until - first] - free[point.revision - first] < count:
                return False
        return True

    def out_of_order(self) -> Violation | None:
        """Find somebody who was told of an earlier revision than was known when he asked."""
        for revision, steps in self._at.items():
            for step in steps:
                # Whoever sees a change is behind it, though both have the same revision.
                other = self._first_due[revision if step.is_put else revision + 1]
                if other is not None and other.due < step.began:
                    why = (
                        f"{step.operations[0].client} was told of revision {revision} after "
                        f"{other.operations[0].client} had been told of "
                        f"{other.operations[0].revision}"
                    )
                    return violation(why, [other, step])
        return None

    def run(self, states_max: int, guess: Guess | None) -> Violation | None:
        """Look for an order."""
        start = self._start
        waiting = [start] if agree(self._at.get(start.revision, ()), start.keys) else []
        reached = 0
        furthest = start.revision - (not waiting)
        # Many orders of those without an answer come to the same: one of them is followed.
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
        """Give what the next revision may be; exactly one step makes it, and all others see it."""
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
    """Say what is wrong, and with whom."""
    between = [operation for step in steps for operation in step.operations]
    beside = [operation for step in others for operation in step.operations]
    return Violation(ALL_KEYS, why, in_order([*between, *beside]), tuple(between), undecided)


def changed_by(
    step: Step, before: Mapping[str, Held], after: Mapping[str, Held]
) -> AbstractSet[str]:
    """Give the keys that a step has changed."""
    keys = {operation.key for operation in step.operations}
    return {key for key in keys if before.get(key) != after.get(key)}


def agree(steps: Iterable[Step], keys: Mapping[str, Held]) -> bool:
    """Whether all of these have found the keys like that, and left them so."""
    return all(after(step, keys) == keys for step in steps)


def after(step: Step, keys: Mapping[str, Held]) -> Mapping[str, Held] | None:
    """Give what the keys are after a step; None if it was answered something else."""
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
    """Whether what was read, or told with a refusal, is what the keys are."""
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
    """Whether a key may have this etag, 0 if it is not there; and whether it may have another."""
    if held is None:
        return etag == 0, etag != 0
    if held[1] is None:
        return etag != 0, True
    return held[1] == etag, held[1] != etag
