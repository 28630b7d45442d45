"""The soak's etcd watchers decode correct watch streams and detect faulty ones."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.soak.etcd.watchers import Interpreter, creation
from tests.soak.following import Following, Scope

if TYPE_CHECKING:
    from collections.abc import Callable

SINCE = 5


def put(revision: int, key: str, version: int = 1, created_at: int = 0) -> pb.Event:
    """Return a put event."""
    return pb.Event(
        kv=pb.KeyValue(
            key=key.encode(),
            value=f"{revision} {key}".encode(),
            version=version,
            create_revision=created_at or revision,
            mod_revision=revision,
        )
    )


def deletion(revision: int, key: str) -> pb.Event:
    """Return a delete event."""
    return pb.Event(type=pb.Event.DELETE, kv=pb.KeyValue(key=key.encode(), mod_revision=revision))


def told(revision: int, *events: pb.Event, fragment: bool = False) -> pb.WatchResponse:
    """Return a watch response."""
    header = pb.ResponseHeader(revision=revision)
    return pb.WatchResponse(header=header, events=events, fragment=fragment)


def well() -> list[pb.WatchResponse]:
    """Return valid responses, with several revisions in one and one revision in fragments."""
    return [
        pb.WatchResponse(header=pb.ResponseHeader(revision=9), created=True),
        told(7, put(6, "k/a"), put(7, "k/a", 2, 6), put(7, "k/b")),
        told(8, deletion(8, "k/a"), fragment=True),
        told(8, put(8, "k/b", 2, 7)),
        told(9),
        told(10, put(10, "k/a")),
    ]


def heard(answers: list[pb.WatchResponse]) -> tuple[Following, list[str]]:
    """Decode the responses and return the resulting log and its failures."""
    following = Following("w", Scope("k/"), SINCE)
    interpreter = Interpreter(following)
    for answer in answers:
        interpreter.take(answer)
    return following, following.wrong + interpreter.wrong


def test_parts_are_put_together_and_revisions_told_apart() -> None:
    following, wrong = heard(well())
    assert wrong == []
    assert following.revision == 10
    assert {number: set(each.changes) for number, each in following.told.items()} == {
        6: {"k/a"},
        7: {"k/a", "k/b"},
        8: {"k/a", "k/b"},
        10: {"k/a"},
    }


def repeat(answers: list[pb.WatchResponse]) -> None:
    """Duplicate a response."""
    answers.insert(2, answers[1])


def halve(answers: list[pb.WatchResponse]) -> None:
    """Split a revision without marking the fragment."""
    answers[2].fragment = False


def promise_too_much(answers: list[pb.WatchResponse]) -> None:
    """Report progress beyond an event that is still to come."""
    answers[4].header.revision = 10


def cancel(answers: list[pb.WatchResponse]) -> None:
    """Cancel the watch without a reason."""
    answers[4].canceled = True


@pytest.mark.parametrize("fault", [repeat, halve, promise_too_much, cancel])
def test_what_is_told_wrong_is_found(fault: Callable[[list[pb.WatchResponse]], None]) -> None:
    answers = well()
    fault(answers)
    _, wrong = heard(answers)
    assert wrong


def test_who_was_told_that_the_past_is_forgotten_goes_on_with_what_is_left() -> None:
    compacted = pb.WatchResponse(canceled=True, compact_revision=20)
    following, wrong = heard([compacted])
    assert wrong == []
    assert following.forgotten == [(SINCE, 19)]
    assert creation(following, fragment=False).create_request.start_revision == 20
