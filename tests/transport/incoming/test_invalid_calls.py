"""Invalid and abusive peer calls get an error status and never reach the Raft core."""

from __future__ import annotations

import logging
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

import pytest

from anchor.http2.grpc_framing import CallFailed, Status
from anchor.raft.configuration import Member
from anchor.raft.entry import Entry, EntryKind
from anchor.raft.messages import RequestVote, TimeoutNow
from anchor.transport import JoinRequest, TransportOptions, codec, raft_pb2
from anchor.transport.outgoing import channel as channels
from tests.support.transport.harness import (
    CLUSTER,
    FakeNode,
    append,
    incarnation_of,
    running_network,
)
from tests.support.transport.incoming_caller import Caller

A, B = incarnation_of("a"), incarnation_of("b")
HEADER = codec.header(CLUSTER, "a", A, "b", B)
TOO_LARGE = 2**64 - 1


@dataclass
class Setup:
    """Node b, which knows member a, and raw callers."""

    b: FakeNode
    caller: Caller
    others: list[Caller] = field(default_factory=list)

    def add_caller(self) -> Caller:
        """Add a caller with its own connection."""
        self.others.append(Caller(self.caller.channel.address))
        return self.others[-1]


@contextmanager
def running_setup(options: TransportOptions | None = None) -> Iterator[Setup]:
    """Start node b, with a member a that is not running."""
    with running_network(
        "b", options=options or TransportOptions(silence_timeout_ms=60_000)
    ) as net:
        net.add_remote("a", 1)
        net.share_members()
        setup = Setup(net.nodes["b"], Caller(net.members["b"].address))
        try:
            yield setup
        finally:
            for caller in [setup.caller, *setup.others]:
                caller.close()


def append_with_header(**overrides: object) -> bytes:
    """Encode a valid append with these header fields overridden."""
    message = codec.header(CLUSTER, "a", A, "b", B)
    for name, value in overrides.items():
        setattr(message, name, value)
    return codec.encode_append(message, append("a", "b"))


def encode_append(**overrides: object) -> bytes:
    """Encode an append from a with these fields overridden."""
    return codec.encode_append(HEADER, replace(append("a", "b", 4, term=3), **overrides))


BAD_TERMS = encode_append(
    entries=(Entry(5, 4, EntryKind.NOOP, b""), Entry(6, 1, EntryKind.NOOP, b""))
)


@pytest.mark.parametrize(
    ("status", "wire"),
    [
        ("INVALID_ARGUMENT", b"\xff\xffgarbage"),
        ("INVALID_ARGUMENT", encode_append(term=TOO_LARGE)),
        ("INVALID_ARGUMENT", encode_append(term=2**63)),
        ("INVALID_ARGUMENT", encode_append(term=0)),
        ("INVALID_ARGUMENT", encode_append(commit_index=TOO_LARGE)),
        ("INVALID_ARGUMENT", encode_append(prev_log_index=TOO_LARGE)),
        ("INVALID_ARGUMENT", BAD_TERMS),
        ("INVALID_ARGUMENT", raft_pb2.AppendEntriesRequest(header=HEADER, term=3, entries=[b"?"])),
        ("FAILED_PRECONDITION", b""),
        ("FAILED_PRECONDITION", append_with_header(protocol_version=99)),
        ("FAILED_PRECONDITION", append_with_header(cluster_id="another")),
        ("FAILED_PRECONDITION", append_with_header(cluster_id="")),
        ("FAILED_PRECONDITION", append_with_header(recipient_incarnation=B + 1)),
        ("NOT_FOUND", append_with_header(recipient="c")),
        ("PERMISSION_DENIED", append_with_header(sender="z", recipient_incarnation=0)),
        (
            "PERMISSION_DENIED",
            append_with_header(sender_incarnation=A + 1, recipient_incarnation=0),
        ),
        ("PERMISSION_DENIED", append_with_header(sender="b")),
        (
            "RESOURCE_EXHAUSTED",
            encode_append(entries=(Entry(5, 3, EntryKind.COMMAND, b"x" * (5 << 20)),)),
        ),
    ],
)
def test_invalid_append_ends_its_stream_and_the_next_caller_is_served(
    status: str, wire: bytes | raft_pb2.AppendEntriesRequest
) -> None:
    if not isinstance(wire, bytes):
        wire = wire.SerializeToString()
    with running_setup() as setup:
        expected = "INVALID_ARGUMENT" if wire == b"" else status
        assert setup.caller.status_of(channels.APPEND_ENTRIES, wire).name == expected
        assert setup.b.received == []
        stream, outbox = setup.add_caller().open(channels.APPEND_ENTRIES, encode_append())
        assert next(iter(stream))
        outbox.close()
        assert setup.b.received == [append("a", "b", 4, term=3)]


@pytest.mark.parametrize(
    ("status", "path", "wire"),
    [
        ("INVALID_ARGUMENT", channels.REQUEST_VOTE, b"\xff\xffgarbage"),
        (
            "INVALID_ARGUMENT",
            channels.REQUEST_VOTE,
            codec.encode_vote(HEADER, RequestVote(TOO_LARGE, "a", "b", 1, 1)),
        ),
        (
            "INVALID_ARGUMENT",
            channels.TIMEOUT_NOW,
            codec.encode_timeout_now(HEADER, TimeoutNow(TOO_LARGE, "a", "b")),
        ),
        (
            "PERMISSION_DENIED",
            channels.REQUEST_VOTE,
            codec.encode_vote(
                codec.header(CLUSTER, "z", 1, "b", 0), RequestVote(9, "z", "b", 1, 1)
            ),
        ),
        (
            "FAILED_PRECONDITION",
            channels.TIMEOUT_NOW,
            codec.encode_timeout_now(
                codec.header("other", "a", A, "b", B), TimeoutNow(9, "a", "b")
            ),
        ),
        ("INVALID_ARGUMENT", channels.JOIN, b"\xff\xff"),
        ("INVALID_ARGUMENT", channels.REMOVE, b"\xff\xff"),
        ("INVALID_ARGUMENT", channels.ADMIN, b"\xff\xff"),
        ("INVALID_ARGUMENT", channels.ADMIN, b""),
        ("INVALID_ARGUMENT", channels.IDENTIFY, b"\xff\xff"),
        ("INVALID_ARGUMENT", channels.COMPARE_DIGEST, b"\xff\xff"),
        ("RESOURCE_EXHAUSTED", channels.JOIN, b"\x0a" + b"x" * (5 << 20)),
        (
            "FAILED_PRECONDITION",
            channels.JOIN,
            codec.encode_join(codec.header("other", "z", 1, "", 0), JoinRequest("z", "", "")),
        ),
        (  # A node outside the cluster sends an operator's request.
            "FAILED_PRECONDITION",
            channels.JOIN,
            codec.encode_join(codec.header("", "z", 1, "", 0), JoinRequest("y", "y:1", "")),
        ),
        ("UNIMPLEMENTED", "/anchor.v1.Peer/InstallSnapshot", b""),
        ("UNIMPLEMENTED", "/anchor.v1.Peer/Nothing", b""),
    ],
)
def test_invalid_unary_call_never_reaches_the_handler(status: str, path: str, wire: bytes) -> None:
    with running_setup() as setup:
        assert setup.caller.status_of_call(path, wire).name == status
        assert (setup.b.received, setup.b.joins, setup.b.removes) == ([], [], [])


@pytest.mark.parametrize("wire", [b"\xff\xff", b"", append_with_header(cluster_id="other")])
def test_invalid_forward_request_never_reaches_the_handler(wire: bytes) -> None:
    with running_setup() as setup:
        assert setup.caller.status_of(channels.FORWARD_STREAM, wire) is not Status.OK
        assert setup.b.forwarded == []


def test_sender_cannot_change_within_a_stream() -> None:
    with running_setup() as setup:
        non_member = codec.header(CLUSTER, "z", 5, "b", B)
        second = codec.encode_append(non_member, append("z", "b"))
        status = setup.caller.status_of(channels.APPEND_ENTRIES, encode_append(), second)
        assert status is Status.INVALID_ARGUMENT
        assert len(setup.b.received) == 1


def test_stream_is_reauthenticated_after_a_membership_change() -> None:
    with running_setup() as setup:
        stream, outbox = setup.caller.open(
            channels.APPEND_ENTRIES, append_with_header(recipient_incarnation=0)
        )
        responses = iter(stream)
        assert next(responses)
        setup.b.transport.set_members([Member("a", "127.0.0.1:1", "", A + 1)])
        outbox.put(append_with_header(recipient_incarnation=0))
        with pytest.raises(CallFailed, match="recreated"):
            next(responses)
        assert len(setup.b.received) == 1


def test_message_that_the_core_rejects_ends_the_stream() -> None:
    """Both when the handler raises InvalidMessage and when the node rejects it later."""
    with running_setup() as setup:
        setup.b.rejects_messages = True
        status = setup.caller.status_of(channels.APPEND_ENTRIES, encode_append())
        assert status is Status.INVALID_ARGUMENT
        vote = codec.encode_vote(HEADER, RequestVote(9, "a", "b", 1, 1))
        status = setup.caller.status_of_call(channels.REQUEST_VOTE, vote)
        assert status is Status.INVALID_ARGUMENT
        setup.b.rejects_messages = False
        stream, _outbox = setup.add_caller().open(channels.APPEND_ENTRIES, encode_append())
        responses = iter(stream)
        assert next(responses)
        setup.b.transport.reject("a", "it contradicts itself")
        with pytest.raises(CallFailed, match="contradicts") as failed:
            next(responses)
        assert failed.value.status is Status.INVALID_ARGUMENT


def test_repeated_rejections_log_one_line_without_traceback(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with caplog.at_level(logging.INFO), running_setup() as setup:
        for _ in range(10):
            setup.add_caller().status_of_call(
                channels.REQUEST_VOTE,
                codec.encode_vote(
                    codec.header("other", "a", A, "b", B), RequestVote(9, "a", "b", 1, 1)
                ),
            )
    lines = [record for record in caplog.records if record.getMessage().startswith("rejected")]
    assert len(lines) == 1
    assert all(record.exc_info is None for record in caplog.records)
    assert not [record for record in caplog.records if record.name.startswith("grpc")]


def test_newer_stream_of_a_member_replaces_the_older() -> None:
    with running_setup() as setup:
        old, _outbox = setup.caller.open(channels.APPEND_ENTRIES, encode_append())
        old_responses = iter(old)
        assert next(old_responses)
        new, _new_outbox = setup.add_caller().open(channels.APPEND_ENTRIES, encode_append())
        new_responses = iter(new)
        assert next(new_responses)
        with pytest.raises(CallFailed, match="newer stream") as failed:
            next(old_responses)
        assert failed.value.status is Status.ABORTED


def test_silent_streams_are_limited_and_time_out() -> None:
    options = TransportOptions(silence_timeout_ms=2_000, first_message_timeout_ms=1_000)
    with running_setup(options) as setup:
        ended: list[Status] = []
        done = threading.Condition()

        def hold_open() -> None:
            status = setup.caller.status_of(channels.APPEND_ENTRIES)
            with done:
                ended.append(status)
                done.notify_all()

        holders = [threading.Thread(target=hold_open) for _ in range(24)]
        for holder in holders:
            holder.start()
        with done:
            assert done.wait_for(lambda: len(ended) >= 8, 10)
            assert set(ended) == {Status.RESOURCE_EXHAUSTED}
            assert done.wait_for(lambda: len(ended) == 24, 10)
        assert ended.count(Status.DEADLINE_EXCEEDED) == 16
        for holder in holders:
            holder.join(60)
        stream, _outbox = setup.add_caller().open(channels.APPEND_ENTRIES, encode_append())
        assert next(iter(stream))


def test_streams_of_non_members_are_limited_without_blocking_members() -> None:
    with running_setup() as setup:
        rejected: list[Status] = []
        streams = []
        for number in range(20):
            header = codec.header(CLUSTER, f"z{number}", 5, "b", B)
            wire = codec.encode_append(header, append(f"z{number}", "b"))
            stream, _outbox = setup.caller.open(channels.APPEND_ENTRIES, wire)
            streams.append(stream)
            try:
                next(iter(stream))
            except CallFailed as error:
                rejected.append(error.status)
        assert rejected == [Status.RESOURCE_EXHAUSTED] * 4
        member, _outbox = setup.add_caller().open(channels.APPEND_ENTRIES, encode_append())
        assert next(iter(member))


def test_non_http2_connection_is_closed_without_affecting_others() -> None:
    with running_setup() as setup:
        host, _, port = setup.caller.channel.address.rpartition(":")
        with socket.create_connection((host, int(port)), timeout=60) as connection:
            connection.sendall(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n" + b"\0" * 4096)
            connection.settimeout(5)
            while connection.recv(4096):
                pass
        stream, _outbox = setup.caller.open(channels.APPEND_ENTRIES, encode_append())
        assert next(iter(stream))
