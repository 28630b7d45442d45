"""The soak's etcd watchers decode correct watch streams and detect faulty ones."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.soak.checks.watch_log import Scope, WatchLog
from tests.soak.etcd.watchers import StreamDecoder, create_request

pytestmark = pytest.mark.system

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


def response(revision: int, *events: pb.Event, fragment: bool = False) -> pb.WatchResponse:
    """Return a watch response."""
    header = pb.ResponseHeader(revision=revision)
    return pb.WatchResponse(header=header, events=events, fragment=fragment)


def valid_responses() -> list[pb.WatchResponse]:
    """Return valid responses, with several revisions in one and one revision in fragments."""
    return [
        pb.WatchResponse(header=pb.ResponseHeader(revision=9), created=True),
        response(7, put(6, "k/a"), put(7, "k/a", 2, 6), put(7, "k/b")),
        response(8, deletion(8, "k/a"), fragment=True),
        response(8, put(8, "k/b", 2, 7)),
        response(9),
        response(10, put(10, "k/a")),
    ]


def decode(responses: list[pb.WatchResponse]) -> tuple[WatchLog, list[str]]:
    """Decode the responses and return the resulting log and its failures."""
    log = WatchLog("w", Scope("k/"), SINCE)
    decoder = StreamDecoder(log)
    for each in responses:
        decoder.feed(each)
    return log, log.failures + decoder.failures


def test_fragments_are_joined_and_revisions_are_separated() -> None:
    log, failures = decode(valid_responses())
    assert failures == []
    assert log.revision == 10
    assert {number: set(each.changes) for number, each in log.revisions.items()} == {
        6: {"k/a"},
        7: {"k/a", "k/b"},
        8: {"k/a", "k/b"},
        10: {"k/a"},
    }


def repeat(responses: list[pb.WatchResponse]) -> None:
    """Duplicate a response."""
    responses.insert(2, responses[1])


def split_revision(responses: list[pb.WatchResponse]) -> None:
    """Split a revision without marking the fragment."""
    responses[2].fragment = False


def overstate_progress(responses: list[pb.WatchResponse]) -> None:
    """Report progress beyond an event that is still to come."""
    responses[4].header.revision = 10


def cancel(responses: list[pb.WatchResponse]) -> None:
    """Cancel the watch without a reason."""
    responses[4].canceled = True


@pytest.mark.parametrize("fault", [repeat, split_revision, overstate_progress, cancel])
def test_faulty_stream_is_detected(fault: Callable[[list[pb.WatchResponse]], None]) -> None:
    responses = valid_responses()
    fault(responses)
    _, failures = decode(responses)
    assert failures


def test_watcher_resumes_at_the_compact_revision() -> None:
    compacted = pb.WatchResponse(canceled=True, compact_revision=20)
    log, failures = decode([compacted])
    assert failures == []
    assert log.gaps == [(SINCE, 19)]
    assert create_request(log, fragment=False).create_request.start_revision == 20


def test_only_the_first_revision_of_a_stream_may_lack_previous_values() -> None:
    log = WatchLog("w", Scope("k/"), SINCE, previous=True)
    log.skip_to(9)
    events = [put(10, "k/a", 2, 7), put(11, "k/a", 3, 7)]
    StreamDecoder(log).feed(pb.WatchResponse(header=pb.ResponseHeader(revision=11), events=events))
    assert log.without_previous == [10]
    assert log.revisions[10].replaced == {}
    assert log.revisions[11].replaced == {"k/a": None}  # which the checker finds wrong
