"""The lock checks detect each kind of violation."""

from __future__ import annotations

import pytest

from tests.soak.checks.fencing import check_locks, check_progress
from tests.soak.workloads.fenced_resource import Acquisition, Resource, ResourceWrite

pytestmark = pytest.mark.system

ANN, BOB = Acquisition("ann/1", "lock", 5, 10.0, 12.0), Acquisition("bob/1", "lock", 8, 12.1, 14.0)


def write_by(acquisition: Acquisition, at: float, *, is_accepted: bool = True) -> ResourceWrite:
    """Return a write to the resource during an acquisition."""
    return ResourceWrite(at, acquisition.name, acquisition.lock, acquisition.token, is_accepted)


ANN_LATE = write_by(ANN, 13.0, is_accepted=False)  # by a holder that was paused


def test_correct_history_is_accepted() -> None:
    """It includes a late write that is fenced off, and two different locks held at once."""
    other = Acquisition("cid/1", "other", 6, 11.0, 13.0)
    writes = [
        write_by(ANN, 11.0),
        write_by(other, 11.5),
        write_by(BOB, 12.5),
        ANN_LATE,
        write_by(BOB, 13.5),
    ]
    assert check_locks([ANN, BOB, other], writes) == []


@pytest.mark.parametrize(
    ("acquisitions", "writes", "message"),
    [
        (
            [ANN, BOB],
            [write_by(BOB, 12.5), write_by(ANN, 13.0)],
            "ann/1 wrote with 5 after bob/1: 8",
        ),
        ([ANN, BOB._replace(token=5)], [], "ann/1 and bob/1 both had lock with 5"),
        ([ANN, BOB._replace(began=11.5)], [], "bob/1 had lock 0.500 s before ann/1 lost it"),
        (
            [ANN._replace(ended=20.0), BOB, Acquisition("cid/1", "lock", 9, 15.0, 16.0)],
            [],
            "cid/1 had lock 5.000 s before ann/1 lost it",
        ),
        (
            [ANN, BOB],
            [write_by(BOB, 12.2, is_accepted=False)],
            "bob/1 was fenced off with 8, though it had lock",
        ),
    ],
)
def test_violation_is_detected(
    acquisitions: list[Acquisition], writes: list[ResourceWrite], message: str
) -> None:
    assert message in check_locks(acquisitions, writes)


def test_lock_that_never_changes_hands_is_detected() -> None:
    assert check_progress([ANN, BOB], ["lock"], 12.0) == []
    assert check_progress([ANN, BOB], ["lock", "other"], 13.0) == [
        "lock was not acquired",
        "other was not acquired",
    ]


def test_resource_rejects_lower_tokens_and_records_acquisitions() -> None:
    resource = Resource()

    def write(acquisition: Acquisition) -> None:
        assert (
            resource.handle({"action": "write", "acquisition": acquisition._asdict()}) == "continue"
        )

    write(ANN)
    write(BOB)
    write(ANN._replace(began=11.0, ended=12.5))
    write(ANN._replace(lock="other"))
    resource.is_closing = True
    assert resource.handle({"action": "release", "acquisition": BOB._asdict()}) == "stop"
    assert [each.is_accepted for each in resource.writes] == [True, True, False, True]
    assert resource.all_acquisitions()[1] == BOB
    assert resource.all_acquisitions()[0].began == 10.0
