"""Corrupts encoded input, and records how it is decoded."""

from __future__ import annotations

from anchor.fsm import Command as AnyCommand
from anchor.fsm import MalformedPayloadError, check_batch
from anchor.fsm.commands import write_from_fields
from anchor.fsm.encoding.batches import decode_batch


def read(encoded: bytes) -> tuple[int, int, int, list[AnyCommand]]:
    """Decode a batch into its origin, number, clock and commands."""
    origin, number, clock_ms, writes, others, *_ = decode_batch(encoded)
    return origin, number, clock_ms, [*map(write_from_fields, writes), *others]


def decode_and_check(encoded: bytes) -> tuple[object, ...]:
    """Return the result or error text of checking a batch and then decoding it, like a leader."""
    outcomes: list[object] = []
    for function in (check_batch, read):
        try:
            outcomes.append(function(encoded))
        except MalformedPayloadError as error:
            outcomes.append(str(error))
    return tuple(outcomes)


def variants_of(encoded: bytes) -> list[bytes]:
    """Return the input cut short, extended, and with each byte changed or removed."""
    variants = [encoded + b"\x08\x01"]
    for position, byte in enumerate(encoded):
        before, after = encoded[:position], encoded[position + 1 :]
        others = {0, byte + 1 & 0xFF, byte - 1 & 0xFF, byte ^ 0x80, byte ^ 0x08}
        variants += [before, before + after, *(before + bytes((each,)) + after for each in others)]
    return variants
