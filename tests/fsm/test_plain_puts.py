"""A ``PutRequest`` with only a key and a value becomes a command without being parsed."""

from __future__ import annotations

import pytest

from anchor.etcd.etcd_pb2 import PutRequest
from anchor.fsm.encoding.fast_path import encode_put, read_plain_put, wrap_put

SIZES = [1, 2, *range(124, 131), *range(16_380, 16_388), 1 << 20]


@pytest.mark.parametrize("key", [b"k", b"k" * 127])
def test_a_plain_request_gives_the_same_command_as_its_fields(key: bytes) -> None:
    for size in SIZES:
        request = PutRequest(key=key, value=b"v" * size).SerializeToString()
        assert read_plain_put(request) == (key, size)
        assert wrap_put(request) == encode_put(key, b"v" * size)


@pytest.mark.parametrize("fields", [{"lease": 1}, {"prev_kv": True}, {"key": b"k" * 128}])
def test_other_requests_are_left_to_protobuf(fields: dict) -> None:
    for size in SIZES:
        request = PutRequest(**{"key": b"k", "value": b"v" * size, **fields})
        assert read_plain_put(request.SerializeToString()) is None


@pytest.mark.parametrize(
    "request_", [b"", b"\x0a", b"\x0a\x01k", b"\x0a\x09k", b"\x12\x01v", b"\x0a\x01k\x12\x81\x00v"]
)
def test_incomplete_and_padded_requests_are_left_to_protobuf(request_: bytes) -> None:
    assert read_plain_put(request_) is None
