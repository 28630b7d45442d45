"""The hand-written codec for updates agrees with protobuf."""

from __future__ import annotations

from itertools import product

import pytest

from anchor.fsm import (
    KeepAlive,
    Lifetime,
    MalformedPayloadError,
    Write,
    decode_command,
    encode_batch,
    encode_command,
)
from anchor.fsm.encoding import batches, updates
from anchor.fsm.encoding.fast_path import varint
from anchor.fsm.encoding.updates import (
    MAX_UPDATE_KEY_BYTES,
    encode_update,
    plain_update_key,
    read_updates,
)
from tests.support.fsm.encoding import decode_and_check, variants_of
from tests.support.fsm.entries import update

SESSION = b"s" * 16


@pytest.fixture(autouse=True, params=[False, True], ids=["parsed", "cached"])
def _layouts(request, monkeypatch) -> None:
    """Cache no layout, or every one."""
    monkeypatch.setattr(updates, "_layouts", {})
    monkeypatch.setattr(updates, "_caches_layout", lambda: request.param)


@pytest.mark.costly
@pytest.mark.parametrize("key", [b"k", b"\n" * 10, b"k" * MAX_UPDATE_KEY_BYTES])
def test_updates_are_encoded_and_decoded_as_by_protobuf(key: bytes) -> None:
    sizes = [*range(1, 130), *range(16_230, 16_390, 3)]
    for size, revision, session, reads in product(
        sizes, (0, 2**63 - 1), (b"", SESSION), (False, True)
    ):
        value, lifetime = b"v" * size, Lifetime(0, session) if session else None
        transaction = update(key, revision, value, lifetime, reads=reads)
        command = encode_command(transaction)
        digits = varint(revision) if revision else b""
        assert encode_update(key, digits, value, session, reads=reads) == command
        assert read_updates(encode_batch(0, 0, [command] * 2), 0) == ([transaction] * 2, b"")
        assert plain_update_key(command) == (None if session else key)


def test_updates_that_begin_alike_are_told_apart_and_their_layouts_are_bounded(monkeypatch) -> None:
    monkeypatch.setattr(updates, "_MAX_LAYOUTS", 4)
    for size in range(20_000, 20_010):
        alike = [
            update(b"key", 5, bytes(size), reads=True),
            update(b"key", 5, bytes(size + 9), reads=False),
            update(b"ke", 500, bytes(size + 2), reads=True),
        ]
        payload = encode_batch(0, 0, [*map(encode_command, alike * 2)])
        assert read_updates(payload, 0) == (alike * 2, b"")
        assert len(updates._layouts) <= 4


def test_commands_keep_their_order_around_updates() -> None:
    plain, long_key = update(b"k", 5, b"v"), update(b"k" * (MAX_UPDATE_KEY_BYTES + 1), 5, b"v")
    others = [long_key, plain, update(b"k", -1, b"v"), plain, KeepAlive(1, 2), plain]
    commands = [*map(encode_command, [Write(b"k", b"v"), *others])]
    assert batches.decode_batch(encode_batch(1, 2, commands)).others == others
    assert [*map(plain_update_key, commands)] == [None, None, b"k", None, b"k", None, b"k"]


@pytest.mark.costly
@pytest.mark.parametrize("reads", [False, True])
@pytest.mark.parametrize("lifetime", [None, Lifetime(0, SESSION), Lifetime(1000)])
def test_corrupt_updates_are_treated_as_by_protobuf(lifetime, reads, monkeypatch) -> None:
    command = encode_command(update(b"key", 5, b"value", lifetime, reads=reads))
    payloads = variants_of(encode_batch(1, 2, [command] * 2))
    outcomes = [*map(decode_and_check, payloads)]
    monkeypatch.setattr(batches, "read_updates", lambda batch, begin: ([], batch[begin:]))
    assert outcomes == [*map(decode_and_check, payloads)]
    for variant in variants_of(command):
        if key := plain_update_key(variant):
            (comparison,), (put,), failure, _ = decoded = decode_command(variant)
            assert decoded == update(key, comparison.operand, put.value, reads=bool(failure))


def test_a_revision_of_zero_must_be_omitted() -> None:
    command = encode_update(b"k", b"\0", b"v", b"", reads=True)
    with pytest.raises(MalformedPayloadError):
        batches.check_batch(encode_batch(1, 2, [command]))
