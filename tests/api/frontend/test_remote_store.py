"""A frontend's store and the channel to the main process, without any process."""

from __future__ import annotations

import socket
from functools import partial
from typing import TYPE_CHECKING, Any, cast

import gevent
import pytest
from gevent import socket as gevent_socket

from anchor.api.frontend.batches import WriteBatch
from anchor.api.frontend.remote_store import (
    ACCESS,
    READ,
    READ_RESULT,
    STATE,
    WRITE,
    WRITE_RESULT,
    RemoteStore,
)
from anchor.api.ipc.channel import Channel
from anchor.api.ipc.errors import NeedsMainProcess
from anchor.api.store import Store
from anchor.fsm import Result, SessionSequence, encode_dedup, encode_put
from anchor.node.consistency import Consistency
from anchor.node.requests.blocking import execute
from anchor.node.requests.request import NOT_READ, Read
from anchor.node.sync import Waiter
from anchor.replica.errors import CommitUnknown, NodeError, NoLeader, PermissionsChanged, Stopping
from tests.etcd.watch.memory_node import MemoryNode

if TYPE_CHECKING:
    from collections.abc import Callable

PUT_DONE = (1, 7, 9, 2, 5, b"")  # the ResultFields of a put of an existing key


class RecordingChannel:
    """Records the messages instead of sending them."""

    def __init__(self) -> None:
        self.messages: list[tuple[Any, ...]] = []

    def send(self, message: tuple[Any, ...]) -> None:
        self.messages.append(message)

    def flush(self) -> None:
        """Nothing is buffered."""


@pytest.fixture
def recorded() -> RecordingChannel:
    """The channel to the main process."""
    return RecordingChannel()


@pytest.fixture
def store(recorded: RecordingChannel) -> RemoteStore:
    """A store whose main process is the test."""
    return RemoteStore(cast("Channel", recorded))


def outcome_of(call: Callable[[], object]) -> gevent.Greenlet[[], object]:
    """Run a call on a greenlet whose value is the result or the error."""

    def run() -> object:
        try:
            return call()
        except NodeError as error:
            return error

    return gevent.spawn(run)


def write(store: RemoteStore, key: bytes) -> gevent.Greenlet[[], object]:
    """Start a write."""
    return outcome_of(lambda: store.write(put(key), key, 5.0))


def put(key: bytes) -> bytes:
    """Serialize a put."""
    return encode_put(key, b"v")


def await_messages(recorded: RecordingChannel, count: int) -> None:
    """Run the event loop until this many messages have been sent."""
    with gevent.Timeout(10):
        while len(recorded.messages) < count:
            gevent.sleep(0.0001)


def test_writes_of_one_iteration_share_a_message_but_not_an_outcome(
    store: RemoteStore, recorded: RecordingChannel
) -> None:
    writes = [write(store, key) for key in (b"a", b"b", b"c")]
    await_messages(recorded, 1)
    kind, number, version, timeout_seconds, groups, _ = recorded.messages.pop()
    assert (kind, version, timeout_seconds) == (WRITE, 0, 5.0)
    assert groups == [[put(b"a"), put(b"b"), put(b"c")]]
    store.on_message(WRITE_RESULT, number, 0, 2, [("no_leader", "nobody leads")])
    store.on_message(WRITE_RESULT, number, 0, 0, [PUT_DONE, PUT_DONE])
    gevent.joinall(writes)
    assert writes[0].value == writes[1].value == Result(True, 7, 9, 2, revision=5)
    assert isinstance(writes[2].value, NoLeader)


def test_a_read_keeps_its_revision_when_newer_state_arrives(
    store: RemoteStore, recorded: RecordingChannel
) -> None:
    """A client that watches from a later revision would miss changes."""
    read = outcome_of(lambda: execute(store, Read(b"a", Consistency.LINEARIZABLE, 5.0)))
    await_messages(recorded, 1)
    store.on_message(READ_RESULT, recorded.messages.pop()[1], [None], 10)
    store.on_message(STATE, 10, 11, "n1", 1, 1, True, True, "c", "n1", False)
    assert (read.get(), store.revision) == ((None, 10), 11)


@pytest.mark.parametrize("record", [NOT_READ, b"\xff"])
def test_a_missing_or_corrupt_record_is_left_to_the_main_process(
    store: RemoteStore, recorded: RecordingChannel, record: object
) -> None:
    outcomes: list[object] = []
    store.submit(Read(b"a", Consistency.STALE, 5.0), outcomes.append)
    await_messages(recorded, 1)
    store.on_message(READ_RESULT, recorded.messages.pop()[1], [record], 10)
    gevent.idle()
    assert [type(outcome) for outcome in outcomes] == [NeedsMainProcess]


def test_no_group_writes_a_key_twice() -> None:
    writes = WriteBatch()
    for key in (b"a", b"a", b"b", b"a", b"b", b"c"):
        writes.add(key, put(key), Waiter(0))
    a, b, c = put(b"a"), put(b"b"), put(b"c")
    assert writes.commands == [[a, b, c], [a, b], [a]]


def test_session_writes_keep_their_order() -> None:
    writes, long = WriteBatch(), encode_put(b"l", 999 * b"v")
    first, second = (
        put(key) + encode_dedup(SessionSequence(bytes(16), n, 0, 0))
        for n, key in enumerate((b"a", b"b"))
    )
    writes.add(b"a", put(b"a"), Waiter(0))
    writes.add(b"a", first, Waiter(0))
    writes.add(b"b", second, Waiter(0))
    writes.add(b"l", long, Waiter(0))
    assert writes.commands == [[put(b"a"), long], [first, second]]


def test_reads_of_one_key_share_a_lookup(store: RemoteStore, recorded: RecordingChannel) -> None:
    keys = [b"a", b"b", b"a"]
    reads = [outcome_of(partial(store.read, key, Consistency.LEASE, 5.0)) for key in keys]
    await_messages(recorded, 1)
    _, number, _, _, keys_sent = recorded.messages.pop()
    assert keys_sent == [b"a", b"b"]
    node = MemoryNode()
    found = node.machine.get(b"first")
    store.on_message(READ_RESULT, number, [None, *node.machine.get_records([b"first"])], 1)
    gevent.joinall(reads)
    assert [each.value for each in reads] == [None, found, None]


def test_an_unanswered_batch_delays_the_next_one_only_briefly(
    store: RemoteStore, recorded: RecordingChannel
) -> None:
    first = outcome_of(lambda: store.read(b"a", Consistency.STALE, 5.0))
    await_messages(recorded, 1)
    keys = [b"%d" % number for number in range(5)]
    later = [outcome_of(partial(store.read, key, Consistency.STALE, 5.0)) for key in keys]
    await_messages(recorded, 2)  # the first is still in flight
    assert recorded.messages[1][0] == READ
    assert recorded.messages[1][4] == keys
    for _, number, _, _, keys_sent in recorded.messages:
        store.on_message(READ_RESULT, number, [None] * len(keys_sent), 1)
    gevent.joinall([first, *later])
    assert [each.value for each in (first, *later)] == [None] * 6


def test_an_unsent_write_is_rejected_when_permissions_change(
    store: RemoteStore, recorded: RecordingChannel
) -> None:
    unsent = write(store, b"a")
    gevent.sleep(0)  # it is submitted but not sent
    assert recorded.messages == []
    store.on_message(ACCESS, 1, {b"user/bob": b"{}"})
    unsent.join()
    assert isinstance(unsent.value, PermissionsChanged)
    assert store.access_records.access_version == 1
    retry = write(store, b"a")
    await_messages(recorded, 1)
    assert recorded.messages[0][2] == 1
    retry.kill()


def test_only_sent_writes_are_unknown_when_the_main_process_exits(
    store: RemoteStore, recorded: RecordingChannel
) -> None:
    sent = write(store, b"a")
    read = outcome_of(lambda: store.read(b"a", Consistency.LEASE, 5.0))
    await_messages(recorded, 2)
    unsent = write(store, b"b")
    gevent.sleep(0)
    store.close()
    gevent.joinall([sent, read, unsent])
    assert isinstance(sent.value, CommitUnknown)
    assert isinstance(read.value, Stopping)
    assert isinstance(unsent.value, Stopping)
    with pytest.raises(Stopping):
        store.write(b"put c", b"c", 5.0)


def test_other_store_methods_are_left_to_the_main_process(store: RemoteStore) -> None:
    with pytest.raises(NeedsMainProcess):
        store.between(b"", 7)


def test_messages_of_any_size_arrive_whole_and_in_order() -> None:
    near, far = gevent_socket.socketpair()
    for sock in (near, far):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 8192)
    sent = [(number, b"x" * size) for number, size in enumerate((0, 1, 3_000_000, 5, 70_000, 0))]
    received: list[tuple[int, bytes]] = []
    listening = gevent.spawn(Channel(far).listen, lambda *message: received.append(message))
    channel = Channel(near)
    for message in sent:
        channel.send(message)
        gevent.sleep(0)
    with gevent.Timeout(20):
        while len(received) < len(sent):
            gevent.sleep(0.001)
    assert received == sent
    channel.close()
    listening.join()
    far.close()


def test_the_copied_state_has_the_names_of_the_store_interface(store: RemoteStore) -> None:
    """A misspelled attribute would silently hand every request that uses it to the main process."""
    copied = {name for name in vars(store) if not name.startswith("_")}
    assert copied - set(dir(Store)) == {"authorizes", "on_state"}
