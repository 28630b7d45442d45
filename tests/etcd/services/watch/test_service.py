"""The Watch service. ``tests/compatibility/responses`` compares it with etcd."""

from __future__ import annotations

import tracemalloc
from collections.abc import Iterator

import gevent
import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.context import ServiceContext
from anchor.etcd.errors import Code
from anchor.etcd.services import watch as under_test
from anchor.etcd.services import watch_events
from anchor.etcd.services.watch import WatchService
from anchor.fsm import (
    BumpRevision,
    Compact,
    Lifetime,
    encode_command,
    encode_lifetime,
    encode_put,
)
from anchor.node.watch import fan_out
from anchor.replica.errors import NoLeader, Stopping
from tests.etcd.services.watch.memory_node import MemoryNode, running_memory_node
from tests.support.etcd.watch_client import ended_by, events_of, open_watch_stream
from tests.support.waiting import run_until

ALL = b"\0"


@pytest.fixture
def node() -> Iterator[MemoryNode]:
    """Return a store with one key."""
    with running_memory_node() as running:
        yield running


@pytest.fixture
def watch_service(node: MemoryNode) -> WatchService:
    """Return the watch service of that store."""
    return WatchService(ServiceContext(node, 1.0))


def test_watch_receives_the_changes_after_its_creation_in_order(
    node: MemoryNode, watch_service: WatchService
) -> None:
    with open_watch_stream(watch_service) as client:
        client.create(b"a")
        created = client.read()
        assert (created.watch_id, created.created, created.canceled) == (0, True, False)
        assert created.header.revision == node.state.revision
        assert created.header.cluster_id
        assert created.header.raft_term == node.state.term
        first = node.put(b"a", b"1")
        node.put(b"b")
        assert client.read_events(1) == [(first, b"a", b"1")]
        node.delete(b"a")
        response = client.read()
        assert response.header.revision == first + 2
        (event,) = response.events
        assert event == pb.Event(type=pb.Event.DELETE, kv={"key": b"a", "mod_revision": first + 2})


def test_start_revision_is_inclusive_in_the_past_and_the_future(
    node: MemoryNode, watch_service: WatchService
) -> None:
    revisions = [node.put(b"a", b"%d" % each) for each in range(5)]
    with open_watch_stream(watch_service) as client:
        client.create(b"a", start_revision=revisions[2])
        assert client.created() == 0
        assert [each[0] for each in client.read_events(3)] == revisions[2:]
        client.create(b"a", start_revision=node.state.revision + 1)
        client.create(b"a", start_revision=node.state.revision + 3)
        assert [client.created(), client.created()] == [1, 2]
        for _ in range(4):
            node.put(b"a")
        revisions_seen: dict[int, list[int]] = {0: [], 1: [], 2: []}
        while sum(map(len, revisions_seen.values())) < 4 + 4 + 2:
            response = client.read()
            revisions_seen[response.watch_id] += [each[0] for each in events_of(response)]
        now = node.state.revision
        assert revisions_seen == {
            0: [now - 3, now - 2, now - 1, now],
            1: [now - 3, now - 2, now - 1, now],
            2: [now - 1, now],
        }


@pytest.mark.costly
@pytest.mark.parametrize(
    ("key", "range_end", "expected"),
    [
        (b"b", b"", [b"b"]),
        (b"b", b"c", [b"b", b"b\0", b"ba", b"b\xff"]),
        (b"b", ALL, [b"b", b"b\0", b"ba", b"b\xff", b"c"]),
        (b"ba", b"c", [b"ba", b"b\xff"]),
        (b"a", b"ba", [b"a", b"b", b"b\0"]),
        (b"b", b"ba", [b"b", b"b\0"]),
        (ALL, ALL, [b"a", b"b", b"b\0", b"ba", b"b\xff", b"c", b"\0"]),
        (b"", b"", [b"\0"]),
        (b"", b"b", [b"a", b"\0"]),
        (b"b\xff", b"c", [b"b\xff"]),
    ],
)
def test_watch_receives_the_keys_of_its_range_live_and_from_history(
    node: MemoryNode,
    watch_service: WatchService,
    key: bytes,
    range_end: bytes,
    expected: list[bytes],
) -> None:
    start = node.state.revision + 1
    with open_watch_stream(watch_service) as client:
        client.create(key, range_end)
        client.created()
        for each in (b"a", b"b", b"b\0", b"ba", b"b\xff", b"c", b"\0"):
            node.put(each)
        assert [each[1] for each in client.read_events(len(expected))] == expected
        client.create(key, range_end, start_revision=start)
        client.created()
        assert [each[1] for each in client.read_events(len(expected))] == expected


def test_watch_from_now_first_catches_up_with_the_leader(
    node: MemoryNode, watch_service: WatchService
) -> None:
    """Otherwise it could receive writes that another node acknowledged before it was created."""
    with open_watch_stream(watch_service) as client:
        for start, reads_index in (
            (0, True),
            (1, False),
            (node.state.revision + 1, False),
            (99, True),
        ):
            node.calls.clear()
            client.create(b"a", start_revision=start)
            client.created()
            assert bool(node.calls) == reads_index
        node.state.leader_id = None
        node.calls.clear()
        client.create(b"a")
        client.created()
        assert not node.calls


def test_filters_omit_puts_or_deletes(node: MemoryNode, watch_service: WatchService) -> None:
    with open_watch_stream(watch_service) as client:
        for filters in ([0], [1], [0, 1]):
            client.create(b"a", filters=filters)
            client.created()
        put, deleted = node.put(b"a"), node.delete(b"a")
        responses = [client.read(), client.read()]
        assert sorted((each.watch_id, events_of(each)[0][0]) for each in responses) == [
            (0, deleted), (1, put),
        ]  # fmt: skip
        client.request_progress()
        assert client.read().watch_id == -1


def test_prev_kv_is_included_except_for_creations(
    node: MemoryNode, watch_service: WatchService
) -> None:
    first = node.put(b"a", b"1")
    node.put(b"a", b"2")
    node.delete(b"a")
    node.put(b"a", b"3")
    with open_watch_stream(watch_service) as client:
        client.create(b"a", start_revision=first, prev_kv=True)
        client.created()
        events = [*client.read().events]
        while len(events) < 4:  # a busy machine reads less history per response
            events += client.read().events
        created, changed, deleted, again = events
        assert not created.HasField("prev_kv")
        assert changed.prev_kv == created.kv
        assert deleted.prev_kv == changed.kv
        assert not again.HasField("prev_kv")
        assert changed.kv == pb.KeyValue(
            key=b"a", value=b"2", version=2, create_revision=first, mod_revision=first + 1
        )
        assert (again.kv.version, again.kv.create_revision) == (1, first + 3)


def test_key_expiry_is_a_delete_event(node: MemoryNode, watch_service: WatchService) -> None:
    with open_watch_stream(watch_service) as client:
        client.create(b"a", prev_kv=True)
        client.created()
        node.commit(encode_put(b"a", b"v") + encode_lifetime(Lifetime(ttl_ms=1000)))
        (put,) = client.read().events
        node.clock_ms += 2000
        node.put(b"b")
        (deleted,) = client.read().events
        assert (deleted.type, deleted.prev_kv) == (pb.Event.DELETE, put.kv)


def test_revision_is_never_split_across_responses(
    node: MemoryNode, watch_service: WatchService, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fan_out, "CATCH_UP_BYTES", 1)
    start = node.state.revision + 1
    keys = [b"a%d" % each for each in range(50)]
    for _ in range(3):
        node.put_in_txn(*((key, b"v" * 100) for key in keys))
    with open_watch_stream(watch_service) as client:
        client.create(b"a", b"b", start_revision=start)
        client.created()
        for revision in range(start, start + 3):
            response = client.read()
            assert events_of(response) == [(revision, key, b"v" * 100) for key in keys]
            assert response.header.revision == revision


def test_large_revision_is_fragmented_on_request(
    node: MemoryNode, watch_service: WatchService, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watch_events, "FRAGMENT_BYTES", 250)
    monkeypatch.setattr(watch_events, "RESPONSE_BYTES", 100)
    with open_watch_stream(watch_service) as client:
        client.create(b"a", b"b", fragment=True)
        client.create(b"a", b"b")
        client.created()
        client.created()
        node.put_in_txn(*((b"a%d" % each, b"v" * 100) for each in range(5)))
        responses = [client.read() for _ in range(4)]
        whole = [each for each in responses if each.watch_id == 1]
        parts = [each for each in responses if each.watch_id == 0]
        assert [len(each.events) for each in whole] == [5]
        assert [(len(each.events), each.fragment) for each in parts] == [
            (2, True), (2, True), (1, False),
        ]  # fmt: skip
        assert [event for part in parts for event in part.events] == list(whole[0].events)
        assert {each.header.revision for each in responses} == {node.state.revision}


def test_long_history_arrives_in_small_responses_of_whole_revisions(
    node: MemoryNode, watch_service: WatchService
) -> None:
    start = node.state.revision + 1
    for _ in range(60):
        node.put_in_txn((b"a", b"v" * 1000), (b"b", b"v" * 1000))
    with open_watch_stream(watch_service) as client:
        client.create(b"a", b"c", start_revision=start)
        client.created()
        responses: list[pb.WatchResponse] = []
        while sum(len(each.events) for each in responses) < 120:
            responses.append(client.read())
        assert len(responses) > 2
        for response in responses:
            assert len(response.events) % 2 == 0
            assert response.ByteSize() <= watch_events.RESPONSE_BYTES + 100
            assert response.header.revision == response.events[-1].kv.mod_revision


def test_watch_ids_are_chosen_by_the_client_or_allocated(
    node: MemoryNode, watch_service: WatchService
) -> None:
    with open_watch_stream(watch_service) as client:
        for wanted, given in ((0, 0), (2, 2), (-5, -5), (0, 1), (0, 3)):
            client.create(b"a", watch_id=wanted)
            assert client.created() == given
        client.cancel(2)
        assert client.read().canceled
        client.create(b"b", watch_id=2)
        assert client.created() == 2
        node.put(b"b")
        assert client.read().watch_id == 2


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"key": b"b", "range_end": b"a"}, "mvcc: watcher range is empty"),
        ({"key": b"b", "range_end": b"b"}, "mvcc: watcher range is empty"),
        (
            {"key": b"a", "start_revision": -1},
            "etcdserver: mvcc: required revision has been compacted",
        ),
        (
            {"key": b"a", "watch_id": 7},
            "mvcc: duplicate watch ID provided on the WatchStream",
        ),
    ],
)
def test_invalid_watch_is_rejected_without_ending_the_stream(
    node: MemoryNode, watch_service: WatchService, fields: dict[str, object], reason: str
) -> None:
    with open_watch_stream(watch_service) as client:
        client.create(b"a", watch_id=7)
        client.created()
        client.create(**fields)
        response = client.read()
        assert (response.watch_id, response.created, response.canceled) == (-1, True, True)
        assert (response.cancel_reason, response.header.revision) == (reason, node.state.revision)
        node.put(b"a")
        assert client.read().watch_id == 7


def test_cancelled_watch_receives_nothing_more(
    node: MemoryNode, watch_service: WatchService
) -> None:
    """Cancelling an unknown watch and an empty request get no response."""
    with open_watch_stream(watch_service) as client:
        for _ in range(2):
            client.create(b"a")
            client.created()
        client.cancel(9)
        client.send_empty_request()
        client.cancel(0)
        canceled = client.read()
        assert (canceled.watch_id, canceled.canceled) == (0, True)
        assert not canceled.compact_revision
        node.put(b"a")
        assert client.read().watch_id == 1
        client.request_progress()
        assert client.read().watch_id == -1


def test_watch_from_a_compacted_revision_is_created_then_cancelled(
    node: MemoryNode, watch_service: WatchService
) -> None:
    revisions = [node.put(b"a") for _ in range(5)]
    node.compact(revisions[3])
    with open_watch_stream(watch_service) as client:
        client.create(b"a", start_revision=revisions[2])
        client.created()
        canceled = client.read()
        assert (canceled.watch_id, canceled.canceled) == (0, True)
        assert canceled.compact_revision == revisions[3]
        assert not canceled.cancel_reason
        client.create(b"a", start_revision=revisions[4])
        client.created()
        assert client.read_events(1)[0][0] == revisions[4]


def test_watch_from_revision_1_reports_a_compaction_at_2(
    node: MemoryNode, watch_service: WatchService
) -> None:
    node.compact(2)
    with open_watch_stream(watch_service) as client:
        client.create(b"first", start_revision=1)
        client.created()
        assert client.read().compact_revision == 2


def test_event_at_the_compact_revision_has_no_prev_kv(
    node: MemoryNode, watch_service: WatchService
) -> None:
    _, compacted, _ = (node.put(b"a") for _ in range(3))
    node.compact(compacted)
    with open_watch_stream(watch_service) as client:
        client.create(b"a", start_revision=compacted, prev_kv=True)
        client.created()
        events = [*client.read().events]
        while len(events) < 2:
            events += client.read().events
        assert [event.HasField("prev_kv") for event in events] == [False, True]


def test_watch_may_start_at_the_compact_revision_unless_it_was_evicted(
    node: MemoryNode, watch_service: WatchService
) -> None:
    node.put(b"a")
    deleted = node.delete(b"a")
    node.compact(deleted)
    node.put(b"a")
    node.machine.recent.reset(node.state.revision)  # as after a restart
    with open_watch_stream(watch_service) as client:
        client.create(b"a", start_revision=deleted)
        client.created()
        assert client.read_events(2) == [(deleted, b"a", None), (deleted + 1, b"a", b"v")]
        newest = node.put(b"a")
        client.read_events(1)
        node.commit(encode_command(Compact(newest - 1, kept_bytes=1)))
        node.machine.load(node.records)  # empties the in-memory history
        client.create(b"a", start_revision=newest - 1)
        client.created()
        assert client.read().compact_revision == newest
        client.create(b"a", start_revision=newest)
        client.created()
        assert client.read_events(1) == [(newest, b"a", b"v")]


def test_watch_may_start_at_the_current_revision_after_a_restore(
    node: MemoryNode, watch_service: WatchService
) -> None:
    """Patroni does this, before anything has been written."""
    node.commit(encode_command(BumpRevision(5000)))
    node.machine.load(node.records)
    with open_watch_stream(watch_service) as client:
        client.create(b"a", start_revision=node.state.revision)
        client.created()
        revision = node.put(b"a")
        assert client.read_events(1) == [(revision, b"a", b"v")]
        client.create(b"a", start_revision=revision - 2)
        client.created()
        assert client.read().compact_revision == revision - 1 == 5000


def test_watch_from_revision_1_receives_the_whole_history(watch_service: WatchService) -> None:
    with open_watch_stream(watch_service) as client:
        client.create(ALL, ALL, start_revision=1)
        client.created()
        assert client.read_events(1) == [(2, b"first", b"v")]


def test_stream_continues_after_half_close(node: MemoryNode, watch_service: WatchService) -> None:
    with open_watch_stream(watch_service) as client:
        client.create(b"a")
        client.created()
        client.half_close()
        node.put(b"b")
        revision = node.put(b"a")
        assert client.read_events(1)[0][0] == revision


def test_slow_client_blocks_no_other_and_misses_nothing(
    node: MemoryNode, watch_service: WatchService
) -> None:
    value = b"v" * 10_000
    with (
        open_watch_stream(watch_service, capacity=1) as slow,
        open_watch_stream(watch_service) as quick,
    ):
        for client in (slow, quick):
            client.create(b"a")
            client.created()
        first = node.state.revision + 1
        for _ in range(50):
            node.put(b"a", value)
            assert len(quick.read().events) == 1
        assert node.watches.count == 1  # the slow watch is unsynced
        revisions_seen = [each[0] for each in slow.read_events(50)]
        assert revisions_seen == list(range(first, first + 50))
        node.put(b"a")
        assert slow.read_events(1)[0][0] == first + 50
        run_until(lambda: node.watches.count == 2)  # The stream may yield before it subscribes.


def test_slow_client_with_many_watches_uses_little_memory(
    node: MemoryNode, watch_service: WatchService
) -> None:
    node.machine.recent._max_changes = 4
    with open_watch_stream(watch_service, capacity=1) as client:
        for number in range(100):
            client.create(b"a%d" % number, b"b")
            client.created()
        tracemalloc.start()
        try:
            for _ in range(30):
                node.changes.clear()
                node.put(b"aa", bytes(20_000))
                gevent.sleep(0)
            taken_bytes, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert taken_bytes < 5 << 20  # of 60 MB


def test_watch_that_falls_behind_a_compaction_is_cancelled_alone(
    node: MemoryNode, watch_service: WatchService
) -> None:
    node.machine.recent._max_changes = 4
    with open_watch_stream(watch_service, capacity=1) as slow:
        for key in (b"a", b"b"):
            slow.create(key)
            slow.created()
        for _ in range(50):
            node.put(b"a", b"v" * 10_000)
            gevent.sleep(0)
        watch_service.history._cache.clear()
        node.compact(node.state.revision)
        response = slow.read()
        while response.events:
            response = slow.read()
        assert (response.watch_id, response.canceled) == (0, True)
        assert response.compact_revision == node.state.revision
        node.put(b"b")
        assert slow.read().watch_id == 1


def test_unsynced_watch_does_not_block_others_on_its_stream(
    node: MemoryNode, watch_service: WatchService, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fan_out, "CATCH_UP_BYTES", 1)
    start = node.state.revision + 1
    for _ in range(200):
        node.put(b"past")
    with open_watch_stream(watch_service, capacity=1) as client:
        client.create(b"now")
        client.created()
        client.create(b"past", start_revision=start)
        client.created()
        for _ in range(5):
            client.read()
        revision = node.put(b"now")
        watch_ids = [client.read().watch_id for _ in range(6)]
        assert 0 in watch_ids
        assert node.state.revision == revision


@pytest.mark.parametrize("is_quiet", [False, True])
def test_stopping_node_ends_the_stream_as_unavailable(
    node: MemoryNode, watch_service: WatchService, *, is_quiet: bool
) -> None:
    """Clients reconnect only after that status."""
    with open_watch_stream(watch_service) as client:
        if not is_quiet:
            for _ in range(2):
                client.create(b"a")
                client.created()
        else:
            client.create(b"b", start_revision=node.state.revision + 9)
            client.created()
        error = ended_by(client, lambda: node.watches.cancel_all(Stopping("it stops")))
        assert (error.code, error.text) == (Code.UNAVAILABLE, "etcdserver: server stopped")


def test_watch_waits_for_a_leader_and_misses_nothing(
    node: MemoryNode, watch_service: WatchService, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(under_test, "LEADERLESS_RETRY_SECONDS", 0.001)
    with open_watch_stream(watch_service) as client:
        client.create(b"a")
        client.created()
        node.watches.cancel_all(NoLeader("none is known"))
        start = node.state.revision + 1
        client.create(b"a", start_revision=start)
        assert client.created() == 1
        node.put(b"a")
        assert {client.read().watch_id for _ in range(2)} == {0, 1}
        node.watches.resume()
        node.put(b"a")
        assert {client.read().watch_id for _ in range(2)} == {0, 1}


def test_history_is_replayed_without_a_leader_despite_waiting_watches(
    node: MemoryNode, watch_service: WatchService, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fan_out, "CATCH_UP_BYTES", 1)
    monkeypatch.setattr(under_test, "LEADERLESS_RETRY_SECONDS", 1000.0)
    start = node.state.revision + 1
    for _ in range(20):
        node.put(b"past")
    node.watches.cancel_all(NoLeader("none is known"))
    with open_watch_stream(watch_service) as client:
        for _ in range(2):
            client.create(b"quiet")
            client.created()
            client.create(b"past", start_revision=start)
            number = client.created()
            revisions_seen: list[int] = []
            while len(revisions_seen) < 20:
                response = client.read()
                assert response.watch_id == number
                revisions_seen += [event.kv.mod_revision for event in response.events]
            assert revisions_seen == list(range(start, start + 20))
