"""The node as front processes see it, and their messages, without any process."""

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
    DONE,
    FOUND,
    READ,
    STATE,
    WRITE,
    Elsewhere,
    FrontStore,
)
from anchor.api.ipc.channel import Channel
from anchor.fsm import KeyValue, Result, SessionSequence, encode_dedup, encode_put
from anchor.node.consistency import Consistency
from anchor.node.sync import Waiter
from anchor.replica.errors import CommitUnknown, NodeError, NoLeader, PermissionsChanged, Stopping

if TYPE_CHECKING:
    from collections.abc import Callable

PUT_DONE = (1, 7, 9, 2, 5, b"")  # as a ResultFields: it existed


class Said:
    """A channel that remembers what it was told."""

    def __init__(self) -> None:
        self.messages: list[tuple[Any, ...]] = []

    def send(self, message: tuple[Any, ...]) -> None:
        """Remember it."""
        self.messages.append(message)

    def flush(self) -> None:
        """Nothing waits here."""


@pytest.fixture
def said() -> Said:
    """What the owner would hear."""
    return Said()


@pytest.fixture
def store(said: Said) -> FrontStore:
    """One that is told nothing but by the test."""
    return FrontStore(cast("Channel", said))


def outcome_of(ask: Callable[[], object]) -> gevent.Greenlet[[], object]:
    """Ask on a greenlet of its own, and give what came of it, errors too."""

    def run() -> object:
        try:
            return ask()
        except NodeError as error:
            return error

    return gevent.spawn(run)


def write(store: FrontStore, key: bytes) -> gevent.Greenlet[[], object]:
    """Begin to write a key."""
    return outcome_of(lambda: store.write(put(key), key, 5.0))


def put(key: bytes) -> bytes:
    """One serialized write of it."""
    return encode_put(key, b"v")


def await_messages(said: Said, count: int) -> None:
    """Let the hub go on until there are so many."""
    with gevent.Timeout(10):
        while len(said.messages) < count:
            gevent.sleep(0.0001)


def test_what_is_asked_in_one_turn_leaves_together(store: FrontStore, said: Said) -> None:
    """Each gets its own answer, also where the owner does not answer all at once."""
    writes = [write(store, key) for key in (b"a", b"b", b"c")]
    await_messages(said, 1)
    kind, number, version, timeout_seconds, groups = said.messages.pop()
    assert (kind, version, timeout_seconds) == (WRITE, 0, 5.0)
    assert groups == [[put(b"a"), put(b"b"), put(b"c")]]
    store.hear(DONE, number, 0, 2, [("no_leader", "nobody leads")])
    store.hear(DONE, number, 0, 0, [PUT_DONE, PUT_DONE])
    gevent.joinall(writes)
    assert writes[0].value == writes[1].value == Result(True, 7, 9, 2, revision=5)
    assert isinstance(writes[2].value, NoLeader)


def test_a_record_is_as_of_the_revision_that_came_before_it(store: FrontStore, said: Said) -> None:
    """Whoever follows changes from a later one on would miss some."""
    state = (9, 10, "n1", 1, 1, True, True, "c", "n1", False)
    store.hear(STATE, *state)
    read = outcome_of(lambda: store.read(b"a", Consistency.LINEARIZABLE, 5.0))
    await_messages(said, 1)
    store.hear(FOUND, said.messages.pop()[1], [None])
    store.hear(STATE, 10, 11, *state[2:])
    assert read.get() is None
    assert (store.revision_read, store.revision) == (10, 11)


def test_no_two_writes_of_a_key_share_a_group() -> None:
    """As they would share an index; all others fill the first groups."""
    writes = WriteBatch()
    for key in (b"a", b"a", b"b", b"a", b"b", b"c"):
        writes.add(key, put(key), Waiter(0))
    a, b, c = put(b"a"), put(b"b"), put(b"c")
    assert writes.commands == [[a, b, c], [a, b], [a]]


def test_writes_of_sessions_keep_their_order() -> None:
    """One that came before the one it follows would be refused."""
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


def test_reads_of_one_key_share_an_answer(store: FrontStore, said: Said) -> None:
    """However many want it."""
    keys = [b"a", b"b", b"a"]
    reads = [outcome_of(partial(store.read, key, Consistency.LEASE, 5.0)) for key in keys]
    await_messages(said, 1)
    _, number, _, _, asked = said.messages.pop()
    assert asked == [b"a", b"b"]
    found = KeyValue(b"v", 1, 1, 1, 1, 1)
    store.hear(FOUND, number, [None, tuple(found)])
    gevent.joinall(reads)
    assert [each.value for each in reads] == [None, found, None]


def test_others_gather_while_some_are_under_way(store: FrontStore, said: Said) -> None:
    """An answer lets them leave; if there is none, a moment does."""
    first = outcome_of(lambda: store.read(b"a", Consistency.STALE, 5.0))
    await_messages(said, 1)
    keys = [b"%d" % number for number in range(5)]
    later = [outcome_of(partial(store.read, key, Consistency.STALE, 5.0)) for key in keys]
    await_messages(said, 2)  # nobody has answered
    assert said.messages[1][0] == READ
    assert said.messages[1][4] == keys
    for _, number, _, _, asked in said.messages:
        store.hear(FOUND, number, [None] * len(asked))
    gevent.joinall([first, *later])
    assert [each.value for each in (first, *later)] == [None] * 6


def test_a_write_that_was_judged_by_old_rights_does_not_leave(
    store: FrontStore, said: Said
) -> None:
    """It would be taken for one that was judged by the new ones."""
    gathering = write(store, b"a")
    gevent.sleep(0)  # it has asked, and has not left
    assert said.messages == []
    store.hear(ACCESS, 1, {b"user/bob": b"{}"})
    gathering.join()
    assert isinstance(gathering.value, PermissionsChanged)
    assert store.access_records.access_version == 1
    anew = write(store, b"a")
    await_messages(said, 1)
    assert said.messages[0][2] == 1
    anew.kill()


def test_when_the_owner_is_gone_nobody_knows_of_writes_that_left(
    store: FrontStore, said: Said
) -> None:
    """Of all others it is known that nothing was done."""
    left = write(store, b"a")
    read = outcome_of(lambda: store.read(b"a", Consistency.LEASE, 5.0))
    await_messages(said, 2)
    gathering = write(store, b"b")
    gevent.sleep(0)
    store.end()
    gevent.joinall([left, read, gathering])
    assert isinstance(left.value, CommitUnknown)
    assert isinstance(read.value, Stopping)
    assert isinstance(gathering.value, Stopping)
    with pytest.raises(Stopping):
        store.write(b"put c", b"c", 5.0)


def test_what_a_front_process_does_not_know_is_the_owners(store: FrontStore) -> None:
    """Whatever a later version of the API asks of a store."""
    with pytest.raises(Elsewhere):
        store.between(b"", 7)


def test_messages_of_any_size_arrive_whole_and_in_order() -> None:
    """Also where the other side is slow to take them."""
    near, far = gevent_socket.socketpair()
    for sock in (near, far):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 8192)
    sent = [(number, b"x" * size) for number, size in enumerate((0, 1, 3_000_000, 5, 70_000, 0))]
    heard: list[tuple[int, bytes]] = []
    listening = gevent.spawn(Channel(far).listen, lambda *message: heard.append(message))
    channel = Channel(near)
    for message in sent:
        channel.send(message)
        gevent.sleep(0)
    with gevent.Timeout(20):
        while len(heard) < len(sent):
            gevent.sleep(0.001)
    assert heard == sent
    channel.close()
    listening.join()
    far.close()
