"""The lock checks detect each kind of violation."""

from __future__ import annotations

import pytest

from tests.soak.fencing import idle, wrong_turns
from tests.soak.resource import Resource, Turn, Use

ANN, BOB = Turn("ann/1", "lock", 5, 10.0, 12.0), Turn("bob/1", "lock", 8, 12.1, 14.0)


def use(turn: Turn, at: float, *, is_accepted: bool = True) -> Use:
    """Return a write to the resource during an acquisition."""
    return Use(at, turn.name, turn.lock, turn.token, is_accepted)


ANN_LATE = use(ANN, 13.0, is_accepted=False)  # by a holder that was paused


def test_nothing_is_wrong_with_locks_as_they_should_be() -> None:
    """It includes a late write that is fenced off, and two different locks held at once."""
    other = Turn("cid/1", "other", 6, 11.0, 13.0)
    uses = [use(ANN, 11.0), use(other, 11.5), use(BOB, 12.5), ANN_LATE, use(BOB, 13.5)]
    assert wrong_turns([ANN, BOB, other], uses) == []


@pytest.mark.parametrize(
    ("turns", "uses", "why"),
    [
        ([ANN, BOB], [use(BOB, 12.5), use(ANN, 13.0)], "ann/1 wrote with 5 after bob/1: 8"),
        ([ANN, BOB._replace(token=5)], [], "ann/1 and bob/1 both had lock with 5"),
        ([ANN, BOB._replace(began=11.5)], [], "bob/1 had lock 0.500 s before ann/1 lost it"),
        (
            [ANN._replace(ended=20.0), BOB, Turn("cid/1", "lock", 9, 15.0, 16.0)],
            [],
            "cid/1 had lock 5.000 s before ann/1 lost it",
        ),
        (
            [ANN, BOB],
            [use(BOB, 12.2, is_accepted=False)],
            "bob/1 was fenced off with 8, though it had lock",
        ),
    ],
)
def test_what_must_not_be_is_found(turns: list[Turn], uses: list[Use], why: str) -> None:
    assert why in wrong_turns(turns, uses)


def test_a_lock_that_stays_with_somebody_is_found() -> None:
    assert idle([ANN, BOB], ["lock"], 12.0) == []
    assert idle([ANN, BOB], ["lock", "other"], 13.0) == [
        "lock was not acquired",
        "other was not acquired",
    ]


def test_the_resource_takes_no_lower_token_than_it_has_seen() -> None:
    resource = Resource()

    def write(turn: Turn) -> None:
        assert resource.answer({"action": "write", "acquisition": turn._asdict()}) == "continue"

    write(ANN)
    write(BOB)
    write(ANN._replace(began=11.0, ended=12.5))
    write(ANN._replace(lock="other"))
    resource.is_closing = True
    assert resource.answer({"action": "release", "acquisition": BOB._asdict()}) == "stop"
    assert [each.is_accepted for each in resource.uses] == [True, True, False, True]
    assert resource.all_turns()[1] == BOB
    assert resource.all_turns()[0].began == 10.0
