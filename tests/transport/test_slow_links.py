"""Members behind a slow, high-latency link: everything arrives once and blocks nothing else.

The silence timeout is short here, so that one large message takes five of them.
"""

from __future__ import annotations

import threading
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from anchor.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    RequestVote,
    RequestVoteResponse,
)
from anchor.transport import TransportOptions, codec
from anchor.transport.incoming.server import PeerServer
from anchor.transport.outbox import Outbox
from anchor.transport.outgoing import channel as channels
from anchor.transport.outgoing.channel import Channel
from tests.transport.harness import (
    CLUSTER,
    ResponseIterator,
    append,
    incarnation_of,
    running_network,
)
from tests.transport.relay import relay_to
from tests.transport.test_snapshots import MESSAGE, Follower, Receiver, Source

if TYPE_CHECKING:
    from collections.abc import Iterator

    import pytest

    from anchor.transport.rpc import Method
    from tests.transport.harness import FakeNode

OPTIONS = TransportOptions(
    silence_timeout_ms=400,
    ping_interval_ms=400,
    vote_timeout_ms=5_000,
    first_message_timeout_ms=1_000,  # half the transfer time of LARGE
)
SILENCE_SECONDS = OPTIONS.silence_timeout_ms / 1000
BYTES_PER_SECOND = 200_000
LARGE = bytes(BYTES_PER_SECOND * 2)  # takes five silence timeouts


@dataclass
class Scene:
    """Leader a, and follower b behind a slow link."""

    a: FakeNode
    b: Follower
    receiver: Receiver
    address: str
    last_index: int = 0
    rounds: int = 0

    def send(self, *payloads: bytes) -> None:
        """Send these entries from a."""
        self.a.transport.send([append("a", "b", self.last_index, payloads)])
        self.last_index += len(payloads)

    def beat_until(self, event: threading.Event) -> None:
        """Send five heartbeats per silence timeout until the event is set."""
        while not event.wait(OPTIONS.poll_interval_seconds):
            self.rounds += 1
            assert self.rounds < 500
            self.a.transport.send([append("a", "b", self.last_index, (), read_round=self.rounds)])

    def lead(self) -> None:
        """Send heartbeats until b has acknowledged all entries."""
        done = threading.Event()

        def hear(message: object) -> None:
            on_message(message)  # type: ignore[arg-type]
            if getattr(message, "match_index", 0) == self.last_index:
                done.set()

        on_message, self.a.on_message = self.a.on_message, hear  # type: ignore[method-assign]
        self.beat_until(done)
        self.a.on_message = on_message  # type: ignore[method-assign]

    def entries(self) -> list[int]:
        """Return the indexes of all entries that b has received, in order."""
        return [entry.index for m in self.b.of_type(AppendEntries) for entry in m.entries]


@contextmanager
def far_apart(delay_seconds: float = 0.02) -> Iterator[Scene]:
    """Yield both nodes once they are connected."""
    with running_network("a", options=OPTIONS) as net:
        a, b, receiver = net.nodes["a"], Follower("b"), Receiver()
        net.add_node(b, snapshot_receiver=receiver)
        net.share_members()
        with relay_to(b.transport.port, BYTES_PER_SECOND, delay_seconds) as link:
            address = f"127.0.0.1:{link.port}"
            net.override_member(a, "b", address=address)
            scene = Scene(a, b, receiver, address)
            scene.send(b"first")
            scene.lead()
            yield scene


def test_what_takes_longer_than_any_timeout_arrives_at_the_first_attempt() -> None:
    with far_apart() as it:
        it.send(LARGE)
        it.send(*[LARGE[:5_000]] * 80)
        it.lead()
        assert it.a.disconnected == []
        assert it.entries() == list(range(1, it.last_index + 1))


def test_heartbeats_and_votes_do_not_wait_behind_what_is_large() -> None:
    with far_apart() as it:
        it.send(LARGE)
        it.a.transport.send([RequestVote(1, "a", "b", 1, 1)])
        it.lead()
        large = next(m for m in it.b.of_type(AppendEntries) if m.entries and m.prev_log_index)
        before = it.b.last_contacts[: it.b.last_contacts.index(large)]
        assert len([m for m in before if isinstance(m, AppendEntries)]) > 10
        assert [m for m in before if isinstance(m, RequestVote)]
        answers = [m for m in it.a.last_contacts if getattr(m, "match_index", 0) < it.last_index]
        assert len([m for m in answers if isinstance(m, AppendEntriesResponse)]) > 10
        assert [m for m in answers if isinstance(m, RequestVoteResponse)]


def test_a_member_of_an_older_version_gets_it_too(monkeypatch: pytest.MonkeyPatch) -> None:
    methods = PeerServer._methods

    def older(server: PeerServer) -> dict[str, Method]:
        found = methods(server)
        del found[channels.HEARTBEAT]
        return found

    monkeypatch.setattr(PeerServer, "_methods", older)
    with far_apart() as it:
        it.send(LARGE)
        it.lead()
        assert it.a.disconnected == []
        assert it.entries() == [1, 2]


def test_an_older_leader_is_heard_out_and_gets_its_pings_answered() -> None:
    """It uses one connection for both, and its first message is the large one."""
    with far_apart() as it:
        header = codec.header(CLUSTER, "a", incarnation_of("a"), "b", incarnation_of("b"))
        outbox: Outbox[bytes] = Outbox(10, 1 << 30)
        outbox.put(codec.encode_append(header, append("a", "b", 1, (LARGE,), epoch=2)))
        channel = Channel(it.address, 4 << 20)
        ping = codec.encode_identify(CLUSTER, "a", incarnation_of("a"))
        try:
            answers = ResponseIterator(channel, channels.APPEND_ENTRIES, outbox)
            for _ in range(2):
                assert channel.call(channels.IDENTIFY, ping, 5)
            assert it.entries() == [1]  # the large append is still in flight
            assert next(answers)
        finally:
            channel.close()


def test_a_large_write_reaches_the_leader_once() -> None:
    with far_apart() as it:
        stream = it.a.transport.forward("b")
        stream.propose(1, [LARGE])
        stream.read_index(2)
        it.a.wait_until(lambda: it.a.forward_responses)
        assert [answer.request_id for answer in it.a.forward_responses] == [2]
        assert [question.batches for question in it.b.forwarded if question.batches] == [(LARGE,)]
        assert it.a.broken == []


def test_who_is_further_away_than_anybody_waits_is_heard_all_the_same() -> None:
    with far_apart(delay_seconds=SILENCE_SECONDS) as it:
        it.a.wait_until(lambda: it.a.transport.min_rtt_seconds("b"))
        assert 2 * SILENCE_SECONDS <= it.a.transport.min_rtt_seconds("b") < 4 * SILENCE_SECONDS
        assert it.a.transport.election_timeout_ms("b") == 1234
        it.a.disconnected.clear()
        it.send(b"x")
        it.lead()
        it.send(b"y")
        it.lead()
        assert it.a.disconnected == []


def test_who_is_asked_something_has_as_long_as_silence_takes() -> None:
    with far_apart() as it:
        assert it.a.transport.identify(it.address, 0.001).member_id == "b"
        assert it.a.transport.compare_digest("b", 7, b"", [], 0.001) == b"digest of 7"


def test_a_snapshot_goes_in_chunks_that_suit_the_link_and_holds_nothing_up() -> None:
    with far_apart() as it:
        source, sent = Source((LARGE,)), threading.Event()

        def send() -> None:
            it.a.transport.send_snapshot(MESSAGE, source)
            sent.set()

        sender = threading.Thread(target=send)
        sender.start()
        it.beat_until(sent)
        sender.join()
        (sink,) = it.receiver.sinks
        assert [bytes(kept) for kept in sink.files] == [LARGE]
        assert len(source.reads) == len(set(source.reads)) > 3
        assert it.a.disconnected == []
        assert len(it.b.of_type(AppendEntries)) > it.rounds / 2
