"""Snapshot transfers between real transports: complete, resumed, rejected and malformed."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

import pytest

from anchor.http2.grpc_framing import CallFailed
from anchor.raft.messages import (
    InstallSnapshotResponse,
)
from anchor.transport import (
    SnapshotManifest,
    SnapshotPosition,
    SnapshotRejected,
    Unreachable,
    codec,
    raft_pb2,
)
from anchor.transport.codec import Malformed
from anchor.transport.outgoing import channel as channels
from anchor.transport.outgoing.channel import Channel
from tests.support.transport.harness import CLUSTER, Network, incarnation_of, running_network
from tests.support.waiting import eventually
from tests.transport.snapshot_peers import (
    CONTENTS,
    MESSAGE,
    Follower,
    Receiver,
    Source,
    manifest_of,
)


@contextmanager
def snapshot_network() -> Iterator[tuple[Network, Follower, Receiver]]:
    """Yield a network with leader a, and follower b with its receiver."""
    with running_network() as net:
        net.add("a")
        receiver = Receiver()
        b = Follower("b")
        net.add_node(b, snapshot_receiver=receiver)
        net.share_members()
        yield net, b, receiver


def test_files_arrive_intact_and_the_response_returns() -> None:
    with snapshot_network() as (net, b, receiver):
        a = net.nodes["a"]
        a.transport.send_snapshot(MESSAGE, Source())
        (sink,) = receiver.sinks
        assert [bytes(kept) for kept in sink.files] == list(CONTENTS)
        assert sink.finished == 1
        assert b.received == [MESSAGE]
        (response,) = a.received
        assert isinstance(response, InstallSnapshotResponse)
        assert (response.success, response.match_index, response.epoch) == (True, 90, 4)
        assert (response.sender, response.recipient) == ("b", "a")


def test_interrupted_transfer_resumes_at_the_receivers_position() -> None:
    with snapshot_network() as (net, _b, receiver):
        a = net.nodes["a"]
        source = Source()

        def break_once(count: int) -> None:
            if count == 3:
                wait_for_position(receiver, source.reads[-1])
                a.transport._peers["b"].link.on_failure("cut for the test")

        source.before_read = break_once
        a.transport.send_snapshot(MESSAGE, source)
        (sink,) = receiver.sinks
        assert [bytes(kept) for kept in sink.files] == list(CONTENTS)
        assert sink.suspended >= 1
        assert len(source.reads) <= len(set(source.reads)) + 1


def wait_for_position(receiver: Receiver, position: SnapshotPosition) -> None:
    """Wait until the sink has reached this position."""
    sinks = receiver.sinks
    eventually("the sink is there", lambda: sinks and sinks[-1].position >= position, 10, 0.005)


def test_file_with_wrong_checksum_never_reaches_the_core() -> None:
    with snapshot_network() as (net, b, receiver):
        source = Source()
        damaged = replace(source.manifest.files[1], checksum=b"\0" * 32)
        files = (source.manifest.files[0], damaged, *source.manifest.files[2:])

        class WrongChecksum(Source):
            manifest = SnapshotManifest(1, files)

        with pytest.raises(SnapshotRejected, match=r"1\.sst is damaged"):
            net.nodes["a"].transport.send_snapshot(MESSAGE, WrongChecksum())
        assert receiver.sinks[-1].finished == 0
        assert b.received == []


def test_receivers_rejection_reason_reaches_the_sender() -> None:
    with snapshot_network() as (net, _b, _receiver):

        class Newer(Source):
            manifest = SnapshotManifest(9, ())

        with pytest.raises(SnapshotRejected, match="format 9 is not known here"):
            net.nodes["a"].transport.send_snapshot(MESSAGE, Newer())


def test_source_error_is_raised_to_the_sender() -> None:
    with snapshot_network() as (net, b, _receiver):
        source = Source()

        def fail(_count: int) -> None:
            raise OSError("the disk is gone")

        source.before_read = fail
        with pytest.raises(OSError, match="the disk is gone"):
            net.nodes["a"].transport.send_snapshot(MESSAGE, source)
        assert b.received == []


def test_unknown_or_stopped_member_is_unreachable() -> None:
    with snapshot_network() as (net, b, _receiver):
        a = net.nodes["a"]
        with pytest.raises(Unreachable):
            a.transport.send_snapshot(replace(MESSAGE, recipient="z"), Source())
        b.transport.stop(0)
        failures: list[Exception] = []

        def send() -> None:
            try:
                a.transport.send_snapshot(MESSAGE, Source())
            except Unreachable as error:
                failures.append(error)

        sender = threading.Thread(target=send)
        sender.start()
        a.wait_until(lambda: a.transport._snapshot_senders)
        a.transport.stop(0.1)
        sender.join(60)
        assert failures


def test_transport_without_a_receiver_rejects_snapshots() -> None:
    with running_network("a", "b") as net, pytest.raises(SnapshotRejected, match=r"(?i)not found"):
        net.nodes["a"].transport.send_snapshot(MESSAGE, Source())


HEADER = codec.header(CLUSTER, "a", incarnation_of("a"), "b", incarnation_of("b"))
SMALL = manifest_of((b"12345", b"678"))
MANIFEST_MESSAGE = codec.encode_snapshot_manifest(HEADER, MESSAGE, SMALL)


def chunk(file: int, offset: int, content: bytes) -> bytes:
    """Encode a chunk."""
    return codec.encode_snapshot_chunk(SnapshotPosition(file, offset), content)


ALL_CHUNKS = [chunk(0, 0, b"12345"), chunk(1, 0, b"678")]


@pytest.mark.parametrize(
    ("status", "wires"),
    [
        ("INVALID_ARGUMENT", []),
        ("INVALID_ARGUMENT", [b"\xff\xff"]),
        ("INVALID_ARGUMENT", [chunk(0, 0, b"1")]),
        ("INVALID_ARGUMENT", [MANIFEST_MESSAGE, MANIFEST_MESSAGE]),
        ("INVALID_ARGUMENT", [MANIFEST_MESSAGE, chunk(0, 1, b"2345")]),
        ("INVALID_ARGUMENT", [MANIFEST_MESSAGE, chunk(1, 0, b"678")]),
        ("INVALID_ARGUMENT", [MANIFEST_MESSAGE, chunk(0, 0, b"123456")]),
        (
            "INVALID_ARGUMENT",
            [MANIFEST_MESSAGE, *ALL_CHUNKS, chunk(2, 0, b"9")],
        ),
        ("INVALID_ARGUMENT", [MANIFEST_MESSAGE, chunk(0, 0, b"")]),
        ("INVALID_ARGUMENT", [MANIFEST_MESSAGE, chunk(0, 0, b"x" * ((1 << 20) + 1))]),
        ("RESOURCE_EXHAUSTED", [MANIFEST_MESSAGE, b"x" * (5 << 20)]),
        ("FAILED_PRECONDITION", [MANIFEST_MESSAGE, chunk(0, 0, b"12345"), chunk(1, 0, b"999")]),
    ],
)
def test_invalid_transfer_is_rejected_and_does_not_block_the_next(
    status: str, wires: list[bytes]
) -> None:
    with snapshot_network() as (net, b, _receiver):
        channel = Channel(net.members["b"].address, 8 << 20)
        with pytest.raises(CallFailed) as failed:
            channels.Upload(channel, channels.INSTALL_SNAPSHOT, iter(wires)).result()
        channel.close()
        assert failed.value.status.name == status
        assert b.received == []
        net.nodes["a"].transport.send_snapshot(MESSAGE, Source())  # a valid transfer still works


def test_new_transfer_cancels_a_stalled_one() -> None:
    with snapshot_network() as (net, b, receiver):
        hang = threading.Event()

        def hanging() -> Iterator[bytes]:
            yield MANIFEST_MESSAGE
            yield chunk(0, 0, b"123")
            hang.wait(10)

        channel = Channel(net.members["b"].address, 8 << 20)
        upload = channels.Upload(channel, channels.INSTALL_SNAPSHOT, hanging())
        wait_for_position(receiver, SnapshotPosition(0, 3))
        net.nodes["a"].transport.send_snapshot(MESSAGE, Source((b"whole",)))
        assert b.received == [MESSAGE]
        with pytest.raises(CallFailed):
            upload.result()
        hang.set()
        channel.close()


def edited(**overrides: object) -> bytes:
    """Encode the manifest with these fields overridden."""
    request = raft_pb2.InstallSnapshotRequest.FromString(MANIFEST_MESSAGE)
    for name, value in overrides.items():
        setattr(request if name == "term" else request.manifest, name, value)
    return request.SerializeToString()


def with_file(name: str, size_bytes: int = 1, checksum: bytes = b"\0" * 32) -> bytes:
    """Encode the manifest with one more file."""
    request = raft_pb2.InstallSnapshotRequest.FromString(MANIFEST_MESSAGE)
    request.manifest.files.add(name=name, size_bytes=size_bytes, checksum=checksum)
    return request.SerializeToString()


@pytest.mark.parametrize(
    "wire",
    [
        edited(term=0),
        edited(term=2**64 - 1),
        edited(last_included_index=2**63),
        edited(last_included_term=0),
        edited(last_included_term=4),
        edited(configuration_index=91),
        edited(configuration=b"{}"),
        edited(configuration=b"[" * 100_000),
        *(with_file(name) for name in ["", ".", "..", "a/b", "/etc/passwd", "a\0", ".hidden"]),
        with_file("x" * 256),
        with_file("0.sst"),
        with_file("y", size_bytes=2**63),
        with_file("y", checksum=b"short"),
    ],
)
def test_manifest_with_invalid_numbers_or_file_names_is_malformed(wire: bytes) -> None:
    with pytest.raises(Malformed):
        codec.decode_snapshot_manifest(wire)


def test_manifest_round_trips() -> None:
    assert codec.decode_snapshot_manifest(MANIFEST_MESSAGE) == (HEADER, MESSAGE, SMALL)
