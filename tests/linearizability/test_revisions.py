"""The check across keys, on valid and invalid histories with revisions."""

from __future__ import annotations

import random
from math import inf
from textwrap import dedent
from typing import NamedTuple

import pytest

from tests.linearizability.checker import check
from tests.linearizability.history import Kind, Operation, Outcome
from tests.linearizability.requests import delete, get, lost, put, refused
from tests.linearizability.revisions import Point, check_revisions


def at(revision: int | None, key: str, operation: Operation) -> Operation:
    """Return the operation with this key and revision."""
    return operation._replace(key=key, revision=revision)


def together(*operations: Operation) -> list[Operation]:
    """Group operations into one transaction."""
    return [each._replace(together=f"t{each.began}") for each in operations]


BOTH = together(at(2, "a", put(0, "1", 5)), at(2, "b", put(0, "2", 5)))
LOST = together(at(None, "a", lost(put(0, "1", 5))), at(None, "b", lost(put(0, "2", 5))))
WRONG = {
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
            *together(
                at(3, "a", put(2, "3", 6, expected=0)), at(3, "c", put(2, "4", 6, expected=0))
            ),
        ],
    ),
    "a rejection though all conditions held": (
        "nothing explains revision 2",
        [
            *BOTH,
            *together(
                at(2, "a", refused(put(2, "3", 6, expected=5), None)),
                at(2, "b", refused(put(2, "4", 6), None)),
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


@pytest.mark.parametrize("what", WRONG)
def test_what_no_order_explains_is_found(what: str) -> None:
    why, history = WRONG[what]
    found = check_revisions(history)
    assert found is not None
    assert str(found).startswith(f"all keys: {why}\n")
    assert set(found.contradicting) <= set(history)


def test_a_violation_names_the_keys() -> None:
    _, history = WRONG["a transaction seen halfway"]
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


def test_a_lost_transaction_takes_effect_as_a_whole_or_not_at_all() -> None:
    """If it was applied, it explains a revision that no response claims."""
    seen = [at(3, "c", put(2, "3", 6)), at(3, "a", get(4, "1", 5)), at(3, "b", get(4, "2", 5))]
    assert check_revisions([*LOST, *seen]) is None
    unseen = [at(2, "c", put(2, "3", 6)), at(2, "a", get(4)), at(2, "b", get(4))]
    assert check_revisions([*LOST, *unseen]) is None


def test_what_is_known_of_a_revision_from_elsewhere_has_to_agree() -> None:
    assert check_revisions(BOTH, known={2: {"a", "b"}}) is None
    for keys in ({"a"}, {"a", "b", "c"}, set[str]()):
        assert check_revisions(BOTH, known={2: keys}) is not None
    seen = at(3, "c", put(2, "3", 6))
    alone = at(None, "d", lost(put(0, "4", 5)))
    assert check_revisions([*LOST, alone, seen], known={2: {"d"}}) is None
    assert check_revisions([*LOST, seen], known={2: {"d"}}) is not None


def test_revisions_of_others_explain_what_no_step_has_made() -> None:
    history = [at(2, "a", put(0, "1", 5)), at(4, "b", put(2, "2", 6)), at(3, "a", get(2, "1", 5))]
    assert check_revisions(history) is not None
    assert check_revisions(history, others={3}) is None
    assert check_revisions(history, known={3: set()}, others={3}) is None
    assert check_revisions(history, known={3: {"a"}}, others={3}) is not None
    assert check_revisions([*history, at(3, "b", get(2, "9", 9))], others={3}) is not None


def test_a_search_that_gives_up_is_a_violation() -> None:
    """It must not be mistaken for a passed check."""
    found = check_revisions(Store(1).history(200), states_max=20)
    assert found is not None
    assert found.undecided


def test_many_without_an_answer_are_no_reason_to_give_up() -> None:
    """Ten writes have millions of orders, but these lead to only thousands of states."""
    unanswered = [at(None, "a", lost(put(0, str(number), 5))) for number in range(10)]
    found = check_revisions([*unanswered, at(11, "a", get(6, "nobody's", 9))], states_max=20_000)
    assert found is not None
    assert not found.undecided


def test_what_was_there_at_first_needs_no_revision() -> None:
    start = Point(1, {"a": ("x", 5)}, frozenset())
    history = [
        at(None, "a", lost(put(0, "x", 5))),
        at(2, "b", put(1, "y", 6)),
        at(2, "a", get(3, "x", 5)),
    ]
    assert check_revisions(history, start) is None


def test_what_happened_before_the_start_does_not_happen_again() -> None:
    """This holds even if only a part of it is visible in the start state."""
    start = Point(1, {"a": ("x", 5)}, frozenset())
    both = {"a": "x", "b": "z"}
    unanswered = [at(None, k, lost(put(0, v, 5)))._replace(together="t") for k, v in both.items()]
    history = [*unanswered, at(3, "c", put(1, "y", 7)), at(3, "b", get(3, "z", 6))]
    assert check_revisions(history) is None
    assert check_revisions(history, start) is not None


def test_what_is_read_at_last_tells_where_to_look() -> None:
    """After a long outage, only a few of very many unknown writes have been applied."""
    keys = {"a": 8, "b": 12, "c": 17}
    unanswered = [at(None, key, lost(put(0, f"{key}{n}", 5))) for n in range(17) for key in keys]
    reads = [at(20, key, get(6, f"{key}5", etag)) for key, etag in keys.items()]
    assert check_revisions([*unanswered, *reads], states_max=1000) is None


@pytest.mark.parametrize("seed", range(20))
def test_what_a_store_answers_that_is_never_wrong_is_explained(seed: int) -> None:
    history = Store(seed).history(150)
    assert check_revisions(history) is None
    assert check(history) == []
    wrong = random.Random(seed).choice([o for o in history if o.kind is Kind.GET and o.value])
    instead = [each._replace(value=None, etag=None) if each is wrong else each for each in history]
    assert check_revisions(instead) is not None


def test_a_guess_helps_to_find_an_order_and_is_not_believed() -> None:
    """Thirty puts, a delete and the put that is finally read all have unknown outcomes."""
    puts = [at(None, "abc"[n % 3], lost(put(n, f"v{n}", None))) for n in range(30)]
    deletion = together(*(at(None, key, lost(delete(30))) for key in "abc"))
    unanswered = [*puts, *deletion, at(None, "c", lost(put(31, "last", None)))]
    states: dict[int, dict[str, str | None]] = {32: {}, 33: {"c": "last"}}
    for revision in range(2, 32):
        states[revision] = {each.key: each.value for each in puts[: revision - 1]}

    def history(revision: int) -> list[Operation]:
        reads = {"a": get(40), "b": get(40), "c": get(40, "last", 7)}
        return [*unanswered, *(at(revision, key, read) for key, read in reads.items())]

    unaided = check_revisions(history(33), states_max=200)
    assert unaided is not None
    assert unaided.undecided
    assert check_revisions(history(33), guess=states.__getitem__, states_max=200) is None
    assert check_revisions(history(3), guess=states.__getitem__) is None  # in another order
    assert check_revisions(history(34), guess=lambda n: states.get(n, {}), states_max=200)


class Held(NamedTuple):
    """A key's state."""

    value: str | None = None
    etag: int = 0


class Store:
    """A correct store that applies the transactions of concurrent clients sequentially."""

    def __init__(self, seed: int) -> None:
        self._chance = random.Random(seed)
        self._keys = dict.fromkeys("abc", Held())
        self._told = dict.fromkeys("abc", 0)  # the last ETag that a response returned for each key
        self._revision = 1

    def history(self, steps: int) -> list[Operation]:
        """Return the history of this many random steps."""
        return [operation for index in range(1, steps + 1) for operation in self._do(index)]

    def _do(self, index: int) -> list[Operation]:
        """Apply one random step, whose operations are all of the same kind."""
        chance, keys = self._chance, self._keys
        kind, touched = chance.choice(list(Kind)), chance.sample("abc", chance.randint(1, 3))
        expected = {
            key: None if kind is Kind.GET else chance.choice((None, None, self._told[key], 0))
            for key in touched
        }
        holds = all(expected[key] in {None, keys[key].etag} for key in touched)
        before = dict(keys)
        if holds and kind is not Kind.GET:
            put = kind is Kind.PUT
            keys |= {key: Held(f"{index}{key}", index) if put else Held() for key in touched}
            self._revision += keys != before
        began, ended = index - 3 * chance.random(), index + 3 * chance.random()
        is_lost = kind is not Kind.GET and chance.random() < 0.1
        tells = not is_lost and (holds or len(touched) == 1)
        if tells:
            self._told |= {key: keys[key].etag for key in touched}
        return [
            Operation(
                f"c{index}",
                kind,
                key,
                began,
                inf if is_lost else ended,
                Outcome.UNKNOWN if is_lost else Outcome.DONE if holds else Outcome.REFUSED,
                f"{index}{key}" if kind is Kind.PUT else keys[key].value if holds else None,
                keys[key].etag or None if tells else None,
                expected[key],
                None if is_lost else self._revision,
                f"t{index}" if len(touched) > 1 else None,
            )
            for key in touched
        ]
