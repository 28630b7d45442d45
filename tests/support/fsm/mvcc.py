"""A state machine with history, and the transactions that tests apply to it."""

from __future__ import annotations

from hypothesis import strategies as st

from anchor.fsm import (
    Command,
    Comparison,
    DeleteRange,
    Operation,
    Put,
    Range,
    Relation,
    Result,
    SessionResult,
    StateMachine,
    Target,
    Transaction,
    Write,
)
from tests.support.fsm.entries import entry_of
from tests.support.fsm.stores import DictStore

KEYS = st.sampled_from([b"a", b"ab", b"b", b"\xff"])
VALUES = st.sampled_from([b"", b"x", b"yy"])
RANGES = st.sampled_from([(b"a", b"b"), (b"a", b"\0"), (b"", b"\0"), (b"b", b"a"), (b"b", b"")])
NUMBERS = st.integers(0, 9)
COMPARISONS = st.builds(
    lambda where, target, relation, number, value: Comparison(
        where[0], target, relation, value if target is Target.VALUE else number, where[1]
    ),
    RANGES,
    st.sampled_from(Target),
    st.sampled_from(Relation),
    NUMBERS,
    VALUES,
)


class Member:
    """A member with revisions enabled that applies each entry immediately."""

    def __init__(self, store: DictStore | None = None) -> None:
        self.store = store or DictStore()
        self.machine = StateMachine(self.store)

    def execute(
        self, *commands: Command, has_revisions: bool = True
    ) -> list[Result | SessionResult]:
        """Apply the commands as one entry and return their results."""
        index = self.machine.applied_index + 1
        (outcome,) = self.machine.apply([entry_of(index, *commands, has_revisions=has_revisions)])
        assert outcome is not None
        return outcome.results

    def put(self, *keys: bytes) -> None:
        """Put each key in an entry of its own."""
        for key in keys:
            self.execute(Write(key, b"%d" % self.machine.applied_index))

    def history_record_count(self) -> int:
        """Return the number of history records in the store."""
        return sum(key.startswith(b"h") for key in self.store.records)


@st.composite
def transactions(draw: st.DrawFn, depth: int = 2) -> Transaction:
    """Draw a transaction that writes no key twice."""

    def operations(free: list[bytes]) -> tuple[Operation, ...]:
        drawn: list[Operation] = []
        for _ in range(draw(st.integers(0, 3))):
            kind = draw(st.sampled_from(["store", "store", "delete", "range", "nested"]))
            if kind == "nested" and depth:
                ours = [free.pop()] if free else []
                inner = [Put(key, draw(VALUES | st.none())) for key in ours]
                nested = draw(transactions(depth - 1))
                drawn.append(Transaction(nested.comparisons, tuple(inner), tuple(inner)))
            elif kind == "range":
                drawn.append(Range(draw(KEYS), b"", draw(st.sampled_from([0, 0, 1, 5, 99]))))
            elif free:
                key = free.pop()
                drawn.append(
                    Put(key, draw(VALUES | st.none()))
                    if kind == "store"
                    else DeleteRange(key, draw(st.sampled_from([b"", key + b"\0"])))
                )
        return tuple(drawn)

    comparisons = tuple(draw(st.lists(COMPARISONS, max_size=2)))
    if draw(st.integers(0, 5)) == 0:
        everything = DeleteRange(*draw(RANGES), limit=draw(st.integers(0, 2)))
        return Transaction(comparisons, (everything,))
    all_keys = [b"a", b"ab", b"b", b"\xff"]
    return Transaction(
        comparisons,
        operations(draw(st.permutations(all_keys))),
        operations(draw(st.permutations(all_keys))),
    )
