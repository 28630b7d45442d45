"""Searches for an order of one key's operations that explains all responses.

Theory of operation
===================

This is Wing and Gong's search ("Testing and verifying concurrent objects", 1993) with Lowe's
memoization ("Testing for linearizability", 2017). An order grows by one operation at a time, never
by one that began after a remaining operation had ended. A :class:`State` that was reached before is
not expanded again. A set of operations is an integer with one bit each. Operations are numbered by
end time, with unknown outcomes last, so the lowest missing bit has the next deadline.

Four rules prune the search:

1. An operation that does not change the key (a read or a rejection) joins the order as soon as it
   matches the key. Delaying it cannot help.
2. ETags increase. Of all writes with a known ETag, only the one with the lowest may come next.
3. A write of unknown outcome that no operation can have observed is omitted.
4. Deletes differ only in their condition and deadline, so only one is tried: one that expects the
   current ETag, since that never recurs, or else the one with the earliest deadline. The same holds
   for puts that explain an ETag whose write is unknown.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from collections.abc import Set as AbstractSet
from typing import NamedTuple

from tests.support.linearizability.etags import resolve
from tests.support.linearizability.history import Kind, Operation, Outcome

NO_WRITE = -1
UNOBSERVED = -1  # the ETag of a put that no response returned; it satisfies no condition


class State(NamedTuple):
    """The key's state after a prefix of an order."""

    putter: int  # the put of the current value, or NO_WRITE
    etag: int  # 0 if the key is absent
    passed: int  # how many of the ascending ETags are used up
    done: int  # the operations in the order


class Search:
    """One search. Call ``run``, then inspect the result."""

    def __init__(self, operations: Sequence[Operation], observed: AbstractSet[int]) -> None:
        self.operations = sorted(operations, key=lambda operation: operation.deadline)
        self.reached: set[State] = set()
        self.observed = observed
        self._etags = resolve(self.operations, observed)
        self._required = 0  # the operations that certainly took effect
        self._readers: dict[int, int] = {}  # by put: the reads of its value
        self._witnesses: dict[int, int] = {}  # by ETag: the operations that observed it
        self._deletes: dict[int | None, int] = {}  # by condition
        self._lost_puts: dict[int | None, int] = {}  # by condition; puts that were never observed
        self._other_puts = 0  # puts that took effect but whose ETag is unknown
        read = {operation.value for operation in operations if operation.kind is Kind.GET}
        for number, operation in enumerate(self.operations):
            if operation.outcome is not Outcome.UNKNOWN:
                self._required |= 1 << number
            if operation.kind is Kind.GET or operation.outcome is Outcome.REJECTED:
                self._add_witness(number, operation)
            elif number not in self._etags.etags:
                self._add_write(number, operation, was_read=operation.value in read)
        self._begun = begun_by_deadline(self.operations)

    def _add_witness(self, number: int, operation: Operation) -> None:
        """Record which state a read or rejection matches; none if it contradicts itself."""
        if operation.outcome is Outcome.REJECTED:
            etag = operation.etag or 0
            if operation.expected not in {None, etag}:
                add(self._witnesses, etag, number)
        elif operation.value is None:
            add(self._witnesses, 0, number)
        elif (putter := self._etags.putter_of(operation)) is not None:
            add(self._readers, putter, number)

    def _add_write(self, number: int, operation: Operation, *, was_read: bool) -> None:
        """Classify a write whose ETag is unknown."""
        if operation.kind is Kind.DELETE:
            add(self._deletes, operation.expected, number)
        elif operation.outcome is Outcome.DONE or was_read:
            self._other_puts |= 1 << number
        else:
            add(self._lost_puts, operation.expected, number)

    def run(self, max_states: int) -> bool | None:
        """Return whether an order exists, or None if that takes more than ``max_states``."""
        stack = [State(NO_WRITE, 0, 0, 0)]
        while stack:
            state = self._with_witnesses(stack.pop())
            if not self._required & ~state.done:
                return True
            if state not in self.reached:
                if len(self.reached) == max_states:
                    return None
                self.reached.add(state)
                stack += self._next(state)
        return False

    def stuck_at(self) -> tuple[Operation, set[tuple[str | None, int]]]:
        """Return the operation that no order got past, and the key's states at that point.

        The states are (value, ETag) pairs; (None, 0) is an absent key.
        """
        furthest = max(self._next_deadline(state) for state in self.reached)
        dead_ends = (
            state
            for state in self.reached
            if self._next_deadline(state) == furthest and not list(self._next(state))
        )
        contents = {
            (None if putter == NO_WRITE else self.operations[putter].value, etag)
            for putter, etag, *_ in dead_ends
        }
        return self.operations[furthest], contents

    def _next_deadline(self, state: State) -> int:
        return lowest(self._required & ~state.done)

    def _with_witnesses(self, state: State) -> State:
        """Add every operation that may come next and matches the current state (rule 1)."""
        putter, etag, passed, done = state
        agreeing = self._readers.get(putter, 0) | self._witnesses.get(etag, 0)
        while more := self._possible(done) & agreeing:
            done |= more
        return State(putter, etag, passed, done)

    def _possible(self, done: int) -> int:
        """Return the remaining operations that began before the next deadline."""
        missing = self._required & ~done
        return self._begun[lowest(missing)] & ~done if missing else 0

    def _next(self, state: State) -> Iterator[State]:
        """Yield the states after one more write, the most likely last."""
        possible = self._possible(state.done)
        yield from self._after_a_delete(state, possible)
        for put in self._allowed(self._other_puts & possible, state.etag):
            yield State(put, UNOBSERVED, state.passed, state.done | 1 << put)
        yield from self._at_the_next_etag(state, possible)

    def _after_a_delete(self, state: State, possible: int) -> Iterator[State]:
        if state.etag == 0:  # it changes nothing, but may be required
            possible &= self._required
        if bit := choose(self._deletes, state.etag, possible):
            yield State(NO_WRITE, 0, state.passed, state.done | bit)

    def _at_the_next_etag(self, state: State, possible: int) -> Iterator[State]:
        """Apply the write with the next ETag, or some put if that ETag's write is unknown."""
        _, etag, passed, done = state
        while passed < len(self._etags.ascending):
            next_etag = self._etags.ascending[passed]
            passed += 1
            write = self._etags.writes.get(next_etag)
            if write is not None:
                for _ in self._allowed(possible & 1 << write, etag):
                    is_put = self.operations[write].kind is Kind.PUT
                    key = (write, next_etag) if is_put else (NO_WRITE, 0)
                    yield State(*key, passed, done | 1 << write)
                return
            lost = choose(self._lost_puts, etag, possible)
            for put in self._allowed(self._other_puts & possible | lost, etag):
                yield State(put, next_etag, passed, done | 1 << put)

    def _allowed(self, writes: int, etag: int) -> Iterator[int]:
        """Yield the indexes of the writes whose condition holds for this ETag."""
        while writes:
            number = lowest(writes)
            writes &= writes - 1
            if self.operations[number].expected in {None, etag}:
                yield number


def begun_by_deadline(operations: Sequence[Operation]) -> list[int]:
    """Return, for each operation, the set of those that began before its deadline."""
    begun, result = 0, []
    by_beginning = sorted((operation.began, number) for number, operation in enumerate(operations))
    position = 0
    for operation in operations:
        while position < len(operations) and by_beginning[position][0] <= operation.deadline:
            begun |= 1 << by_beginning[position][1]
            position += 1
        result.append(begun)
    return result


def add[Key](sets: dict[Key, int], key: Key, number: int) -> None:
    """Add an operation to one of several sets."""
    sets[key] = sets.get(key, 0) | 1 << number


def lowest(operations: int) -> int:
    """Return the first operation of a non-empty set."""
    return (operations & -operations).bit_length() - 1


def choose(writes: dict[int | None, int], etag: int, possible: int) -> int:
    """Choose one possible write whose condition holds for this ETag (rule 4)."""
    best = writes.get(etag, 0) & possible or writes.get(None, 0) & possible
    return best & -best
