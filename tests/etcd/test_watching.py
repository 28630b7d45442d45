"""The Watch service. ``compatibility/test_watch.py`` compares it with etcd."""

from __future__ import annotations

import tracemalloc

import gevent
import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.context import ServiceContext
from anchor.etcd.errors import Code
from anchor.etcd.watch import fragments
from anchor.etcd.watch import service as under_test
from anchor.etcd.watch.service import WatchService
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
from tests.etcd.memory import MemoryNode
from tests.etcd.watching import ended_by, events_of, watching
from tests.fsm.entries import entry_of

ALL = b"\0"


@pytest.fixture
def node() -> MemoryNode:
    """Return a store with one key."""
    return MemoryNode()


@pytest.fixture
def call(node: MemoryNode) -> WatchService:
    """Return the watch service of that store."""
    return WatchService(ServiceContext(node, 1.0))


def test_a_watch_is_told_what_happens_after_it_was_created(
    node: MemoryNode, call: WatchService
) -> None:
    with watching(call) as client:
        client.create(b"a")
        created = client.read()
        assert (created.watch_id, created.created, created.canceled) == (0, True, False)
        assert created.header.revision == node.revision
        assert created.header.cluster_id
        assert created.header.raft_term == node.term
        first = node.put(b"a", b"1")
        node.put(b"b")
        assert client.read_events(1) == [(first, b"a", b"1")]
        node.delete(b"a")
        answer = client.read()
        assert answer.header.revision == first + 2
        (event,) = answer.events
        assert event == pb.Event(type=pb.Event.DELETE, kv={"key": b"a", "mod_revision": first + 2})


def test_a_watch_begins_with_the_revision_it_asks_for(node: MemoryNode, call: WatchService) -> None:
    revisions = [node.put(b"a", b"%d" % each) for each in range(5)]
    with watching(call) as client:
        client.create(b"a", start_revision=revisions[2])
        assert client.created() == 0
        assert [each[0] for each in client.read_events(3)] == revisions[2:]
        client.create(b"a", start_revision=node.revision + 1)
        client.create(b"a", start_revision=node.revision + 3)
        assert [client.created(), client.created()] == [1, 2]
        for _ in range(4):
            node.put(b"a")
        told: dict[int, list[int]] = {0: [], 1: [], 2: []}
        while sum(map(len, told.values())) < 4 + 4 + 2:
            answer = client.read()
            told[answer.watch_id] += [each[0] for each in events_of(answer)]
        now = node.revision
        assert told == {
            0: [now - 3, now - 2, now - 1, now],
            1: [now - 3, now - 2, now - 1, now],
            2: [now - 1, now],
        }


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
def test_a_watch_has_the_keys_of_its_range(
    node: MemoryNode, call: WatchService, key: bytes, range_end: bytes, expected: list[bytes]
) -> None:
    start = node.revision + 1
    with watching(call) as client:
        client.create(key, range_end)
        client.created()
        for each in (b"a", b"b", b"b\0", b"ba", b"b\xff", b"c", b"\0"):
            node.put(each)
        assert [each[1] for each in client.read_events(len(expected))] == expected
        client.create(key, range_end, start_revision=start)
        client.created()
        assert [each[1] for each in client.read_events(len(expected))] == expected


def test_a_new_watch_begins_behind_what_was_answered_before(
    node: MemoryNode, call: WatchService
) -> None:
    """Otherwise it could receive writes that another node acknowledged before it was created."""
    with watching(call) as client:
        for start, asks in ((0, True), (1, False), (node.revision + 1, False), (99, True)):
            node.asked.clear()
            client.create(b"a", start_revision=start)
            client.created()
            assert bool(node.asked) == asks
        node.leader_id = None
        node.asked.clear()
        client.create(b"a")
        client.created()
        assert not node.asked


def test_filters_leave_out_puts_or_deletes(node: MemoryNode, call: WatchService) -> None:
    with watching(call) as client:
        for filters in ([0], [1], [0, 1]):
            client.create(b"a", filters=filters)
            client.created()
        put, deleted = node.put(b"a"), node.delete(b"a")
        answers = [client.read(), client.read()]
        assert sorted((each.watch_id, events_of(each)[0][0]) for each in answers) == [
            (0, deleted), (1, put),
        ]  # fmt: skip
        client.ask_progress()
        assert client.read().watch_id == -1


def test_a_change_comes_with_what_it_replaced_if_that_is_asked_for(
    node: MemoryNode, call: WatchService
) -> None:
    first = node.put(b"a", b"1")
    node.put(b"a", b"2")
    node.delete(b"a")
    node.put(b"a", b"3")
    with watching(call) as client:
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


def test_a_key_that_ends_by_itself_is_deleted(node: MemoryNode, call: WatchService) -> None:
    with watching(call) as client:
        client.create(b"a", prev_kv=True)
        client.created()
        node.write(encode_put(b"a", b"v") + encode_lifetime(Lifetime(ttl_ms=1000)), b"a", 1)
        (put,) = client.read().events
        node.clock_ms += 2000
        node.put(b"b")
        (deleted,) = client.read().events
        assert (deleted.type, deleted.prev_kv) == (pb.Event.DELETE, put.kv)


def test_a_revision_is_never_split(
    node: MemoryNode, call: WatchService, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fan_out, "CATCH_UP_BYTES", 1)
    start = node.revision + 1
    keys = [b"a%d" % each for each in range(50)]
    for _ in range(3):
        node.put_together(*((key, b"v" * 100) for key in keys))
    with watching(call) as client:
        client.create(b"a", b"b", start_revision=start)
        client.created()
        for revision in range(start, start + 3):
            answer = client.read()
            assert events_of(answer) == [(revision, key, b"v" * 100) for key in keys]
            assert answer.header.revision == revision


def test_large_answers_come_in_parts_if_the_client_puts_them_together(
    node: MemoryNode, call: WatchService, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fragments, "FRAGMENT_BYTES", 250)
    monkeypatch.setattr(fragments, "RESPONSE_BYTES", 100)
    with watching(call) as client:
        client.create(b"a", b"b", fragment=True)
        client.create(b"a", b"b")
        client.created()
        client.created()
        node.put_together(*((b"a%d" % each, b"v" * 100) for each in range(5)))
        answers = [client.read() for _ in range(4)]
        whole = [each for each in answers if each.watch_id == 1]
        parts = [each for each in answers if each.watch_id == 0]
        assert [len(each.events) for each in whole] == [5]
        assert [(len(each.events), each.fragment) for each in parts] == [
            (2, True), (2, True), (1, False),
        ]  # fmt: skip
        assert [event for part in parts for event in part.events] == list(whole[0].events)
        assert {each.header.revision for each in answers} == {node.revision}


def test_many_changes_come_in_several_small_answers(node: MemoryNode, call: WatchService) -> None:
    start = node.revision + 1
    for _ in range(60):
        node.put_together((b"a", b"v" * 1000), (b"b", b"v" * 1000))
    with watching(call) as client:
        client.create(b"a", b"c", start_revision=start)
        client.created()
        answers: list[pb.WatchResponse] = []
        while sum(len(each.events) for each in answers) < 120:
            answers.append(client.read())
        assert len(answers) > 2
        for answer in answers:
            assert len(answer.events) % 2 == 0
            assert answer.ByteSize() <= fragments.RESPONSE_BYTES + 100
            assert answer.header.revision == answer.events[-1].kv.mod_revision


def test_watches_have_numbers(node: MemoryNode, call: WatchService) -> None:
    with watching(call) as client:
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
def test_a_watch_that_cannot_be_is_refused_in_one_answer(
    node: MemoryNode, call: WatchService, fields: dict[str, object], reason: str
) -> None:
    with watching(call) as client:
        client.create(b"a", watch_id=7)
        client.created()
        client.create(**fields)  # type: ignore[arg-type]
        answer = client.read()
        assert (answer.watch_id, answer.created, answer.canceled) == (-1, True, True)
        assert (answer.cancel_reason, answer.header.revision) == (reason, node.revision)
        node.put(b"a")
        assert client.read().watch_id == 7


def test_after_a_cancelled_watch_says_so_it_is_told_nothing(
    node: MemoryNode, call: WatchService
) -> None:
    """Cancelling an unknown watch and an empty request get no response."""
    with watching(call) as client:
        for _ in range(2):
            client.create(b"a")
            client.created()
        client.cancel(9)
        client.ask_nothing()
        client.cancel(0)
        canceled = client.read()
        assert (canceled.watch_id, canceled.canceled) == (0, True)
        assert not canceled.compact_revision
        node.put(b"a")
        assert client.read().watch_id == 1
        client.ask_progress()
        assert client.read().watch_id == -1


def test_what_is_forgotten_cannot_be_watched(node: MemoryNode, call: WatchService) -> None:
    revisions = [node.put(b"a") for _ in range(5)]
    node.compact(revisions[3])
    with watching(call) as client:
        client.create(b"a", start_revision=revisions[2])
        client.created()
        canceled = client.read()
        assert (canceled.watch_id, canceled.canceled) == (0, True)
        assert canceled.compact_revision == revisions[3]
        assert not canceled.cancel_reason
        client.create(b"a", start_revision=revisions[4])
        client.created()
        assert client.read_events(1)[0][0] == revisions[4]


def test_the_oldest_revision_is_told_to_who_begins_there(
    node: MemoryNode, call: WatchService
) -> None:
    node.put(b"a")
    deleted = node.delete(b"a")
    node.compact(deleted)
    node.put(b"a")
    node.machine.recent.reset(node.revision)  # as after a restart
    with watching(call) as client:
        client.create(b"a", start_revision=deleted)
        client.created()
        assert client.read_events(2) == [(deleted, b"a", None), (deleted + 1, b"a", b"v")]
        newest = node.put(b"a")
        client.read_events(1)
        node.write(encode_command(Compact(kept_bytes=1)), None, 1)
        node.machine.load(node.records)  # empties the in-memory history
        client.create(b"a", start_revision=newest - 1)
        client.created()
        assert client.read().compact_revision == newest
        client.create(b"a", start_revision=newest)
        client.created()
        assert client.read_events(1) == [(newest, b"a", b"v")]


def test_who_lists_keys_may_watch_from_that_revision_on_after_a_restore(
    node: MemoryNode, call: WatchService
) -> None:
    """Patroni does this, before anything has been written."""
    node.machine.apply([entry_of(node.applied_index + 1, BumpRevision(5000), term=node.term)])
    node.machine.load(node.records)
    with watching(call) as client:
        client.create(b"a", start_revision=node.revision)
        client.created()
        revision = node.put(b"a")
        assert client.read_events(1) == [(revision, b"a", b"v")]
        client.create(b"a", start_revision=revision - 2)
        client.created()
        assert client.read().compact_revision == revision - 1 == 5000


def test_all_that_ever_happened_begins_with_revision_1(call: WatchService) -> None:
    with watching(call) as client:
        client.create(ALL, ALL, start_revision=1)
        client.created()
        assert client.read_events(1) == [(2, b"first", b"v")]


def test_progress_is_told_once_all_watches_of_the_stream_keep_up(
    node: MemoryNode, call: WatchService
) -> None:
    """There is no response without watches, or while one waits for a future revision."""
    with watching(call) as client:
        client.ask_progress()
        client.create(b"a")
        client.created()
        node.put(b"a")
        node.put(b"b")
        client.ask_progress()
        assert client.read().events
        progress = client.read()
        assert (progress.watch_id, progress.header.revision) == (-1, node.revision)
        assert not progress.events
        client.create(b"a", start_revision=node.revision + 2)
        client.ask_progress()
        client.create(b"c")
        assert [client.created(), client.created()] == [1, 2]
        node.put(b"b")
        client.ask_progress()
        assert client.read().watch_id == -1


def test_a_quiet_watch_is_told_that_it_missed_nothing_if_it_asks_for_that(
    node: MemoryNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fan_out, "PROGRESS_SECONDS", 0.0)
    with watching(WatchService(ServiceContext(node, 1.0), progress_seconds=1e-9)) as client:
        client.create(b"a")
        client.create(b"a", progress_notify=True)
        assert [client.created(), client.created()] == [0, 1]
        node.put(b"b")
        node.watches.sweep()
        progress = client.read()
        assert (progress.watch_id, progress.header.revision) == (1, node.revision)
        assert not progress.events


def test_a_stream_goes_on_after_the_last_request(node: MemoryNode, call: WatchService) -> None:
    with watching(call) as client:
        client.create(b"a")
        client.created()
        client.say_no_more()
        node.put(b"b")
        revision = node.put(b"a")
        assert client.read_events(1)[0][0] == revision


def test_a_client_that_does_not_read_holds_up_nobody(node: MemoryNode, call: WatchService) -> None:
    value = b"v" * 10_000
    with watching(call, holds=1) as slow, watching(call) as quick:
        for client in (slow, quick):
            client.create(b"a")
            client.created()
        first = node.revision + 1
        for _ in range(50):
            node.put(b"a", value)
            assert len(quick.read().events) == 1
        assert node.watches.count == 1  # the slow watch is unsynced
        told = [each[0] for each in slow.read_events(50)]
        assert told == list(range(first, first + 50))
        node.put(b"a")
        assert slow.read_events(1)[0][0] == first + 50
        assert node.watches.count == 2


def test_what_waits_for_a_client_takes_little_memory(node: MemoryNode, call: WatchService) -> None:
    node.machine.recent._max_changes = 4
    with watching(call, holds=1) as client:
        for number in range(100):
            client.create(b"a%d" % number, b"b")
            client.created()
        tracemalloc.start()
        try:
            for _ in range(30):
                node.happened.clear()
                node.put(b"aa", bytes(20_000))
                gevent.sleep(0)
            taken_bytes, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert taken_bytes < 5 << 20  # of 60 MB


def test_a_client_that_falls_behind_the_history_is_told_so(
    node: MemoryNode, call: WatchService
) -> None:
    node.machine.recent._max_changes = 4
    with watching(call, holds=1) as slow:
        for key in (b"a", b"b"):
            slow.create(key)
            slow.created()
        for _ in range(50):
            node.put(b"a", b"v" * 10_000)
            gevent.sleep(0)
        call.history._cache.clear()
        node.compact(node.revision)
        answer = slow.read()
        while answer.events:
            answer = slow.read()
        assert (answer.watch_id, answer.canceled) == (0, True)
        assert answer.compact_revision == node.revision
        node.put(b"b")
        assert slow.read().watch_id == 1


def test_one_that_catches_up_holds_up_no_other_on_its_stream(
    node: MemoryNode, call: WatchService, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fan_out, "CATCH_UP_BYTES", 1)
    start = node.revision + 1
    for _ in range(200):
        node.put(b"past")
    with watching(call, holds=1) as client:
        client.create(b"now")
        client.created()
        client.create(b"past", start_revision=start)
        client.created()
        for _ in range(5):
            client.read()
        revision = node.put(b"now")
        numbers = [client.read().watch_id for _ in range(6)]
        assert 0 in numbers
        assert node.revision == revision


@pytest.mark.parametrize("is_quiet", [False, True])
def test_a_node_that_stops_ends_the_stream_so_that_clients_go_on_elsewhere(
    node: MemoryNode, call: WatchService, *, is_quiet: bool
) -> None:
    """Clients reconnect only after that status."""
    with watching(call) as client:
        if not is_quiet:
            for _ in range(2):
                client.create(b"a")
                client.created()
        else:
            client.create(b"b", start_revision=node.revision + 9)
            client.created()
        error = ended_by(client, lambda: node.watches.cancel_all(Stopping("it stops")))
        assert (error.code, error.text) == (Code.UNAVAILABLE, "etcdserver: server stopped")


def test_a_watch_waits_for_a_leader_and_misses_nothing(
    node: MemoryNode, call: WatchService, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(under_test, "LEADERLESS_RETRY_SECONDS", 0.001)
    with watching(call) as client:
        client.create(b"a")
        client.created()
        node.watches.cancel_all(NoLeader("none is known"))
        start = node.revision + 1
        client.create(b"a", start_revision=start)
        assert client.created() == 1
        node.put(b"a")
        assert {client.read().watch_id for _ in range(2)} == {0, 1}
        node.watches.resume()
        node.put(b"a")
        assert {client.read().watch_id for _ in range(2)} == {0, 1}


def test_without_a_leader_who_has_read_all_holds_up_nobody_else(
    node: MemoryNode, call: WatchService, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fan_out, "CATCH_UP_BYTES", 1)
    monkeypatch.setattr(under_test, "LEADERLESS_RETRY_SECONDS", 1000.0)
    start = node.revision + 1
    for _ in range(20):
        node.put(b"past")
    node.watches.cancel_all(NoLeader("none is known"))
    with watching(call) as client:
        for _ in range(2):
            client.create(b"quiet")
            client.created()
            client.create(b"past", start_revision=start)
            number = client.created()
            told: list[int] = []
            while len(told) < 20:
                answer = client.read()
                assert answer.watch_id == number
                told += [event.kv.mod_revision for event in answer.events]
            assert told == list(range(start, start + 20))
