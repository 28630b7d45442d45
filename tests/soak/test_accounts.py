"""The write count check detects errors that no read could reveal."""

from __future__ import annotations

import pytest

from tests.linearizability import Kind, Operation, Outcome
from tests.soak.accounts import Entry, wrong_accounts


def put(revision: int | None) -> Operation:
    """Return a put acknowledged at this revision, or one of unknown outcome for None."""
    if revision is None:
        return Operation("a", Kind.PUT, "k", 0, value="v")
    return Operation("a", Kind.PUT, "k", 0, 1, Outcome.DONE, "v", 9, revision=revision)


@pytest.mark.parametrize(
    ("entry", "answered"),
    [
        (Entry(4, 6, 2), [4, 6]),
        (Entry(4, 6, 2), [2, 4, 6]),  # there was a delete in between
        (Entry(4, 6, 2), [4, 6, None]),  # the unknown put was not applied
        (Entry(4, 6, 3), [4, 6, None]),  # it was applied
    ],
)
def test_what_clients_were_told_is_there(entry: Entry, answered: list[int | None]) -> None:
    assert wrong_accounts(map(put, answered), {"k": entry}) == []


@pytest.mark.parametrize(
    ("entry", "answered"),
    [
        (Entry(4, 6, 2), [4, 5, 6]),  # one is lost
        (Entry(4, 6, 3), [4, 6]),  # one was applied twice
        (Entry(4, 6, 2), [4, 6, 7]),  # the last one is lost
    ],
)
def test_writes_lost_or_done_twice_unseen_are_found(
    entry: Entry, answered: list[int | None]
) -> None:
    assert len(wrong_accounts(map(put, answered), {"k": entry})) == 1
