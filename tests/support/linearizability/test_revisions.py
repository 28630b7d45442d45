"""The check across keys, on valid and invalid histories with revisions."""

from __future__ import annotations

import random
from math import inf
from textwrap import dedent
from typing import NamedTuple

import pytest

from tests.support.linearizability.builders import delete, get, lost, put, rejected
from tests.support.linearizability.checker import check
from tests.support.linearizability.history import Kind, Operation, Outcome
from tests.support.linearizability.revisions import State, check_revisions
from tests.support.scale import scaled


def at(revision: int | None, key: str, operation: Operation) -> Operation:
    """Return the operation with this key and revision."""
    return operation._replace(key=key, revision=revision)


def in_transaction(*operations: Operation) -> list[Operation]:
    """Group operations into one transaction."""
    return [each._replace(transaction=f"t{each.began}") for each in operations]


BOTH = in_transaction(at(2, "a", put(0, "1", 5)), at(2, "b", put(0, "2", 5)))
LOST = in_transaction(at(None, "a", lost(put(0, "1", 5))), at(None, "b", lost(put(0, "2", 5))))
INVALID = {
    "a transaction seen halfway": (
        "nothing explains revision 2",
        [*BOTH, at(2, "a", get(2, "1", 5)), at(2, "b", get(2))],
    ),
    "a lost transaction seen halfway": (
        "nothing explains revision 3",
        [*LOST, at(3, "c", put(2, "3", 6)), at(3, "a", get(4, "1", 5)), at(3, "b", get(4))],
    ),
    "two changes of one revision": (
        "nothing explains revision 2",
        [at(2, "a", put(0, "1", 5)), at(2, "b", put(0, "2", 5))],
    ),
    "a revision without a write": (
        "nothing explains revision 2",
        [at(3, "a", put(0, "1", 5))],
    ),
    "a revision created by a later request": (
        "nothing explains revision 3",
        [
            at(2, "a", put(0, "1", 5)),
            at(4, "b", put(2, "2", 6)),
            at(None, "c", lost(put(4, "3", 7))),
        ],
    ),
    "a value in an empty store": (
        "nothing explains revision 1",
        [at(1, "a", get(0, "1", 5))],
    ),
    "a condition that did not hold": (
        "nothing explains revision 3",
        [
            *BOTH,
            *in_transaction(
                at(3, "a", put(2, "3", 6, expected=0)), at(3, "c", put(2, "4", 6, expected=0))
            ),
        ],
    ),
    "a rejection though all conditions held": (
        "nothing explains revision 2",
        [
            *BOTH,
            *in_transaction(
                at(2, "a", rejected(put(2, "3", 6, expected=5), None)),
                at(2, "b", rejected(put(2, "4", 6), None)),
            ),
        ],
    ),
    "back in time": (
        "c2 got revision 1 after c0 had already got revision 2",
        [*BOTH, at(1, "c", get(2))],
    ),
    "seen before it was requested": (
        "c2 got revision 2 after c0 had already got revision 2",
        [at(2, "b", get(0)), at(2, "a", put(2, "1", 5))],
    ),
}


@pytest.mark.parametrize("case", INVALID)
def test_invalid_history_is_detected_and_explained(case: str) -> None:
    reason, history = INVALID[case]
    violation = check_revisions(history)
    assert violation is not None
    assert str(violation).startswith(f"all keys: {reason}\n")
    assert set(violation.contradicting) <= set(history)


def test_violation_names_the_key_of_each_operation() -> None:
    _, history = INVALID["a transaction seen halfway"]
    assert (
        str(check_revisions(history))
        == dedent(
            """
        all keys: nothing explains revision 2
        * c0 ├─┤     a: put 1 → done @5
        * c0 ├─┤     b: put 2 → done @5
        * c2     ├─┤ a: get → 1 @5
        * c2     ├─┤ b: get → absent
        """
        ).strip()
    )


def test_lost_transaction_is_applied_entirely_or_not_at_all() -> None:
    """If it was applied, it explains a revision that no response claims."""
    seen = [at(3, "c", put(2, "3", 6)), at(3, "a", get(4, "1", 5)), at(3, "b", get(4, "2", 5))]
    assert check_revisions([*LOST, *seen]) is None
    unseen = [at(2, "c", put(2, "3", 6)), at(2, "a", get(4)), at(2, "b", get(4))]
    assert check_revisions([*LOST, *unseen]) is None


def test_order_must_match_the_known_changed_keys() -> None:
    assert check_revisions(BOTH, known={2: {"a", "b"}}) is None
    for keys in ({"a"}, {"a", "b", "c"}, set[str]()):
        assert check_revisions(BOTH, known={2: keys}) is not None
    seen = at(3, "c", put(2, "3", 6))
    alone = at(None, "d", lost(put(0, "4", 5)))
    assert check_revisions([*LOST, alone, seen], known={2: {"d"}}) is None
    assert check_revisions([*LOST, seen], known={2: {"d"}}) is not None


def test_external_revisions_explain_gaps_unless_a_known_key_changed() -> None:
    history = [at(2, "a", put(0, "1", 5)), at(4, "b", put(2, "2", 6)), at(3, "a", get(2, "1", 5))]
    assert check_revisions(history) is not None
    assert check_revisions(history, others={3}) is None
    assert check_revisions(history, known={3: set()}, others={3}) is None
    assert check_revisions(history, known={3: {"a"}}, others={3}) is not None
    assert check_revisions([*history, at(3, "b", get(2, "9", 9))], others={3}) is not None


def test_exhausted_search_is_reported_as_a_violation() -> None:
    """It must not be mistaken for a passed check."""
    violation = check_revisions(Store(1).history(200), max_states=20)
    assert violation is not None
    assert violation.undecided


@pytest.mark.system
def test_many_unknown_writes_do_not_exhaust_the_search() -> None:
    """Ten writes have millions of orders, but these lead to only thousands of states."""
    unanswered = [at(None, "a", lost(put(0, str(number), 5))) for number in range(10)]
    violation = check_revisions(
        [*unanswered, at(11, "a", get(6, "nobody's", 9))], max_states=20_000
    )
    assert violation is not None
    assert not violation.undecided


def test_unknown_write_in_the_start_state_needs_no_revision() -> None:
    start = State(1, {"a": ("x", 5)}, frozenset())
    history = [
        at(None, "a", lost(put(0, "x", 5))),
        at(2, "b", put(1, "y", 6)),
        at(2, "a", get(3, "x", 5)),
    ]
    assert check_revisions(history, start) is None


def test_write_from_before_the_start_is_not_applied_again() -> None:
    """This holds even if only a part of it is visible in the start state."""
    start = State(1, {"a": ("x", 5)}, frozenset())
    both = {"a": "x", "b": "z"}
    unanswered = [
        at(None, k, lost(put(0, v, 5)))._replace(transaction="t") for k, v in both.items()
    ]
    history = [*unanswered, at(3, "c", put(1, "y", 7)), at(3, "b", get(3, "z", 6))]
    assert check_revisions(history) is None
    assert check_revisions(history, start) is not None


def test_final_reads_prune_the_search() -> None:
    """After a long outage, only a few of very many unknown writes have been applied."""
    keys = {"a": 8, "b": 12, "c": 17}
    unanswered = [at(None, key, lost(put(0, f"{key}{n}", 5))) for n in range(17) for key in keys]
    reads = [at(20, key, get(6, f"{key}5", etag)) for key, etag in keys.items()]
    assert check_revisions([*unanswered, *reads], max_states=1000) is None


@pytest.mark.parametrize("seed", range(scaled(20)))
def test_correct_store_is_accepted_and_a_falsified_read_is_detected(seed: int) -> None:
    history = Store(seed).history(150)
    assert check_revisions(history) is None
    assert check(history) == []
    read = random.Random(seed).choice([o for o in history if o.kind is Kind.GET and o.value])
    falsified = [each._replace(value=None, etag=None) if each is read else each for each in history]
    assert check_revisions(falsified) is not None


def test_guess_speeds_up_the_search_but_is_verified() -> None:
    """Thirty puts, a delete and the put that is finally read all have unknown outcomes."""
    puts = [at(None, "abc"[n % 3], lost(put(n, f"v{n}", None))) for n in range(30)]
    deletion = in_transaction(*(at(None, key, lost(delete(30))) for key in "abc"))
    unanswered = [*puts, *deletion, at(None, "c", lost(put(31, "last", None)))]
    states: dict[int, dict[str, str | None]] = {32: {}, 33: {"c": "last"}}
    for revision in range(2, 32):
        states[revision] = {each.key: each.value for each in puts[: revision - 1]}

    def history(revision: int) -> list[Operation]:
        reads = {"a": get(40), "b": get(40), "c": get(40, "last", 7)}
        return [*unanswered, *(at(revision, key, read) for key, read in reads.items())]

    unaided = check_revisions(history(33), max_states=200)
    assert unaided is not None
    assert unaided.undecided
    assert check_revisions(history(33), guess=states.__getitem__, max_states=200) is None
    assert check_revisions(history(3), guess=states.__getitem__) is None  # in another order
    assert check_revisions(history(34), guess=lambda n: states.get(n, {}), max_states=200)


class KeyState(NamedTuple):
    """A key's state."""

    value: str | None = None
    etag: int = 0


class Store:
    """A correct store that applies the transactions of concurrent clients sequentially."""

    def __init__(self, seed: int) -> None:
        self._rng = random.Random(seed)
        self._keys = dict.fromkeys("abc", KeyState())
        self._observed = dict.fromkeys(
            "abc", 0
        )  # the last ETag that a response returned for each key
        self._revision = 1

    def history(self, steps: int) -> list[Operation]:
        """Return the history of this many random steps."""
        return [operation for index in range(1, steps + 1) for operation in self._do(index)]

    def _do(self, index: int) -> list[Operation]:
        """Apply one random step, whose operations are all of the same kind."""
        rng, keys = self._rng, self._keys
        kind, touched = rng.choice(list(Kind)), rng.sample("abc", rng.randint(1, 3))
        expected = {
            key: None if kind is Kind.GET else rng.choice((None, None, self._observed[key], 0))
            for key in touched
        }
        holds = all(expected[key] in {None, keys[key].etag} for key in touched)
        before = dict(keys)
        if holds and kind is not Kind.GET:
            put = kind is Kind.PUT
            keys |= {
                key: KeyState(f"{index}{key}", index) if put else KeyState() for key in touched
            }
            self._revision += keys != before
        began, ended = index - 3 * rng.random(), index + 3 * rng.random()
        is_lost = kind is not Kind.GET and rng.random() < 0.1
        returns_etag = not is_lost and (holds or len(touched) == 1)
        if returns_etag:
            self._observed |= {key: keys[key].etag for key in touched}
        return [
            Operation(
                f"c{index}",
                kind,
                key,
                began,
                inf if is_lost else ended,
                Outcome.UNKNOWN if is_lost else Outcome.DONE if holds else Outcome.REJECTED,
                f"{index}{key}" if kind is Kind.PUT else keys[key].value if holds else None,
                keys[key].etag or None if returns_etag else None,
                expected[key],
                None if is_lost else self._revision,
                f"t{index}" if len(touched) > 1 else None,
            )
            for key in touched
        ]
