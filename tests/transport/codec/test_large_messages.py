"""Large peer messages bypass the protobuf library, and must mean the same as with it."""

from __future__ import annotations

import tracemalloc
from collections.abc import Callable
from random import Random

import pytest

from anchor.raft.entry import Entry, EntryKind
from anchor.raft.messages import AppendEntries
from anchor.transport import codec, forward_pb2
from anchor.transport.codec import Malformed, large_fields
from anchor.transport.rpc.backlog import Backlog

HEADER = codec.header("c", "a", 1, "b", 7)
PAYLOADS = (b"", bytes(range(256)) * 1000, b"small")
ENTRIES = tuple(Entry(5 + n, 2, EntryKind.COMMAND, each) for n, each in enumerate(PAYLOADS))
APPEND = AppendEntries(3, "a", "b", 4, 1, ENTRIES, 4, 9, 2)
PROPOSAL = codec.encode_proposal(HEADER, 3, PAYLOADS, 8)
DECODERS = {
    "append": (codec.decode_append, codec.encode_append(HEADER, APPEND)),
    "proposal": (codec.decode_forward, PROPOSAL),
}


def outcome(decode: Callable[[bytes], object], wire: bytes) -> object:
    try:
        return decode(wire)
    except Malformed:
        return Malformed


@pytest.mark.parametrize("name", DECODERS)
def test_damaged_messages_decode_as_the_library_does(name: str, monkeypatch) -> None:
    decode, wire = DECODERS[name]
    read_index, random = codec.encode_read_index(HEADER, 4, lease=True), Random(1)
    cases = [wire, wire + wire, wire + read_index, read_index + wire, wire[:-1], wire + b"\x10"]
    for offset in (*range(70), *range(-30, 0)):
        damaged = bytearray(wire)
        damaged[offset] = random.randrange(256)
        cases.append(bytes(damaged))
    found = [outcome(decode, each) for each in cases]
    assert found[0] is not Malformed
    monkeypatch.setattr(large_fields, "MIN_SPLIT_BYTES", 1 << 30)
    assert found == [outcome(decode, each) for each in cases]


@pytest.mark.parametrize(("version", "renewals"), [(0, False), (8, False), (0, True)])
def test_a_proposal_is_encoded_as_the_library_does(version: int, *, renewals: bool) -> None:
    proposal = forward_pb2.Proposal(batches=PAYLOADS, judged_by=version, renewals=renewals)
    expected = forward_pb2.ForwardRequest(header=HEADER, number=3, proposal=proposal)
    wire = codec.encode_proposal(HEADER, 3, PAYLOADS, version, renewals=renewals)
    assert wire == expected.SerializeToString()


def test_an_append_is_encoded_without_a_copy_and_decoded_with_one() -> None:
    assert any(part is PAYLOADS[1] for part in codec.AppendEncoder(HEADER).encode(APPEND))
    tracemalloc.start()
    try:
        _, decoded = codec.decode_append(DECODERS["append"][1])
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert decoded == APPEND
    assert peak_bytes < 1.5 * len(PAYLOADS[1])


def test_a_backlog_arrives_whole_and_in_order() -> None:
    random, backlog, received = Random(1), Backlog(), bytearray()
    parts = [random.randbytes(random.choice((0, 9, 9, 3000, 20_000))) for _ in range(1500)]
    backlog.extend(parts)
    while backlog:
        sent = b"".join(backlog.parts)[: random.randrange(300_000)]
        backlog.remove(len(sent))
        received += sent
    assert received == b"".join(parts)
    assert not backlog.parts
