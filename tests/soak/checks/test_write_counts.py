"""The write count check detects errors that no read could reveal."""

from __future__ import annotations

import pytest

from tests.soak.checks.write_counts import FinalEntry, check_write_counts
from tests.support.linearizability import Kind, Operation, Outcome

pytestmark = pytest.mark.system


def put(revision: int | None) -> Operation:
    """Return a put acknowledged at this revision, or one of unknown outcome for None."""
    if revision is None:
        return Operation("a", Kind.PUT, "k", 0, value="v")
    return Operation("a", Kind.PUT, "k", 0, 1, Outcome.DONE, "v", 9, revision=revision)


@pytest.mark.parametrize(
    ("entry", "revisions"),
    [
        (FinalEntry(4, 6, 2), [4, 6]),
        (FinalEntry(4, 6, 2), [2, 4, 6]),  # there was a delete in between
        (FinalEntry(4, 6, 2), [4, 6, None]),  # the unknown put was not applied
        (FinalEntry(4, 6, 3), [4, 6, None]),  # it was applied
    ],
)
def test_version_that_matches_the_acknowledged_puts_is_accepted(
    entry: FinalEntry, revisions: list[int | None]
) -> None:
    assert check_write_counts(map(put, revisions), {"k": entry}) == []


@pytest.mark.parametrize(
    ("entry", "revisions"),
    [
        (FinalEntry(4, 6, 2), [4, 5, 6]),  # one is lost
        (FinalEntry(4, 6, 3), [4, 6]),  # one was applied twice
        (FinalEntry(4, 6, 2), [4, 6, 7]),  # the last one is lost
    ],
)
def test_lost_or_duplicated_put_is_detected_without_reads(
    entry: FinalEntry, revisions: list[int | None]
) -> None:
    assert len(check_write_counts(map(put, revisions), {"k": entry})) == 1
