"""gRPC's message framing, timeouts and trailers."""

from __future__ import annotations

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.http2.grpc_framing import (
    CallFailed,
    MessageAssembler,
    Status,
    parse_trailers,
    request_headers,
    timeout_seconds,
    trailers,
)
from tests.support.transport.grpc_messages import with_prefix


@pytest.mark.system
@given(st.lists(st.binary(max_size=300), max_size=6), st.lists(st.integers(0, 400), max_size=12))
def test_messages_are_reassembled_from_any_split(messages: list[bytes], cuts: list[int]) -> None:
    stream = b"".join(map(with_prefix, messages))
    offsets = sorted({0, len(stream), *(cut for cut in cuts if cut < len(stream))})
    assembler = MessageAssembler(300)
    received = [
        message for start, end in pairwise(offsets) for message in assembler.feed(stream[start:end])
    ]
    assert received == messages


def test_the_assembler_accounts_for_every_byte_of_a_message() -> None:
    message = bytes(range(256)) * 40
    stream, assembler = with_prefix(message), MessageAssembler(len(message))
    for size in range(1, len(stream)):
        assert assembler.feed(stream[size - 1 : size]) == []
        assert len(assembler) == size
        assert assembler.missing_bytes == (5 if size < 5 else len(stream)) - size
    assert len(assembler._parts) < 10
    assert assembler.feed(stream[-1:]) == [message]
    assert (len(assembler), assembler.missing_bytes) == (0, 0)


def test_oversized_message_is_rejected_by_its_prefix() -> None:
    assembler = MessageAssembler(100)
    assert assembler.feed(with_prefix(b"x" * 100)) == [b"x" * 100]
    with pytest.raises(CallFailed, match="101 bytes; 100 are allowed") as failed:
        assembler.feed(with_prefix(b"x" * 101)[:5])
    assert failed.value.status is Status.RESOURCE_EXHAUSTED


def test_compressed_message_is_rejected() -> None:
    with pytest.raises(CallFailed) as failed:
        MessageAssembler(100).feed(b"\1\0\0\0\1x")
    assert failed.value.status is Status.UNIMPLEMENTED


@pytest.mark.parametrize(
    ("given", "seconds"),
    [
        (b"2H", 7200.0),
        (b"3M", 180.0),
        (b"5S", 5.0),
        (b"250m", 0.25),
        (b"99999999u", 99.999999),
        (b"1000000n", 0.001),
        (b"", None),
        (b"5", None),
        (b"S", None),
        (b"-5S", None),
        (b"123456789S", None),
    ],
)
def test_grpc_timeout_is_parsed_in_every_unit_and_ignored_if_invalid(
    given: bytes, seconds: float | None
) -> None:
    parsed = timeout_seconds([(b"grpc-timeout", given)])
    assert parsed == pytest.approx(seconds) if seconds else parsed is None


@pytest.mark.parametrize("seconds", [0.0, 0.0001, 1.5, 1e9])
def test_encoded_timeout_fits_eight_digits_and_is_rounded_up(seconds: float) -> None:
    parsed = timeout_seconds(request_headers("/a/b", "host:1", seconds))
    assert parsed is not None
    assert parsed >= min(seconds, 99_999.0)


@given(st.sampled_from(list(Status)), st.text(max_size=50))
def test_status_and_any_detail_round_trip(status: Status, detail: str) -> None:
    failure = parse_trailers(trailers(status, detail.encode("utf-8", "replace").decode()))
    if status is Status.OK:
        assert failure is None
    else:
        assert failure is not None
        assert failure.status is status
        assert failure.detail == detail.encode("utf-8", "replace").decode()


@pytest.mark.parametrize("number", [b"99", b"x", b"", b"9" * 5_000])
def test_invalid_status_is_unknown(number: bytes) -> None:
    failure = parse_trailers([(b":status", b"502"), (b"grpc-status", number)])
    assert failure is not None
    assert failure.status is Status.UNKNOWN
