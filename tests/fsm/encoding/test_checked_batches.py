"""The leader reuses the commands of a batch that it has validated, and agrees with followers."""

from __future__ import annotations

import pytest

from anchor.fsm import KeepAlive, MalformedPayloadError, Write, encode_command
from anchor.fsm.attribution import encode_author
from anchor.fsm.encoding import batches
from anchor.fsm.encoding.batches import check_batch, clock_suffix, decode_batch, encode_batch
from tests.support.fsm.encoding import variants_of
from tests.support.fsm.entries import update


@pytest.fixture(autouse=True)
def _nothing_checked(monkeypatch) -> None:
    monkeypatch.setattr(batches, "_checked", batches._CheckedBatches())


def _payload(value_bytes: int = 100) -> bytes:
    write = Write(b"a", bytes(value_bytes))
    commands = [write, update(b"b", -1, b"v"), update(b"c", 5, b"v"), KeepAlive(1, 2)]
    return encode_batch(1, 2, [*map(encode_command, commands)], encode_author("root"))


def _outcome(payload: bytes) -> object:
    try:
        return decode_batch(payload)
    except MalformedPayloadError as error:
        return str(error)


def test_checked_commands_are_reused_and_then_released() -> None:
    check_batch(_payload())
    ((_, (_, others, _)),) = batches._checked.entries.values()
    assert decode_batch(_payload() + clock_suffix(7)).others[0] is others[0]
    assert not batches._checked.entries


@pytest.mark.costly
@pytest.mark.parametrize("suffix", [clock_suffix(7), _payload(1)], ids=["clock", "commands"])
def test_a_check_does_not_change_how_any_payload_is_decoded(suffix: bytes) -> None:
    payload = _payload()
    variants = [payload + suffix, *variants_of(payload + suffix)]
    on_follower = [*map(_outcome, variants)]
    for variant, expected in zip(variants, on_follower, strict=True):
        check_batch(payload)
        assert _outcome(variant) == expected


def test_a_batch_that_no_peer_would_receive_is_rejected() -> None:
    with pytest.raises(MalformedPayloadError, match="over the limit"):
        check_batch(_payload(batches.MAX_BATCH_BYTES))


def test_batches_that_are_never_applied_take_bounded_memory() -> None:
    check_batch(_payload(batches._MAX_CHECKED_BATCH_BYTES))
    assert not batches._checked.entries
    for value_bytes in range(100, 200):
        check_batch(_payload(value_bytes))
        assert 0 < len(batches._checked.entries) <= batches._MAX_CHECKED_BATCHES
