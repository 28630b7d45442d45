"""Mutates HTTP/2 one frame at a time, so that later frames still parse (RFC 9113 §4.1).

A gRPC message in a DATA frame is mutated as protobuf, and its length prefix is updated.
"""

from __future__ import annotations

import random

from tests.fuzzing.mutators.protobuf_fields import BOUNDARY_VALUES, mutate_protobuf_field
from tests.support.etcd.grpc.raw_client import CONTINUATION, DATA, END_HEADERS, HEADERS, frame

Frame = tuple[int, int, int, bytes]  # kind, flags, stream, content

_HEAD_BYTES = 9
_PREFIX_BYTES = 5  # of a gRPC message
_KINDS = [*range(11), 0x77]


def mutate_frame(rng: random.Random, wire: bytes) -> bytes:
    """Change, drop, duplicate, move, split or renumber one frame, if the input has any."""
    frames, rest = parse(wire)
    if not frames:
        return wire
    at = rng.randrange(len(frames))
    kind, flags, number, content = frames[at]
    change = rng.randrange(14)
    if change == 0:
        del frames[at]
    elif change == 1:
        frames.insert(rng.randint(0, len(frames)), frames[at])
    elif change == 2:
        other = rng.randrange(len(frames))
        frames[at], frames[other] = frames[other], frames[at]
    elif change == 3:
        frames[at] = (rng.choice(_KINDS), flags, number, content)
    elif change == 4:
        frames[at] = (kind, flags ^ rng.choice([1, 4, 8, 32]), number, content)
    elif change == 5:
        others = [each[2] for each in frames]
        another = rng.choice([0, number + 1, number + 2, 2**31 - 1, 2**31 + number, *others])
        frames[at] = (kind, flags, another % 2**32, content)
    elif change == 6:
        frames[at : at + 1] = _split(frames[at], rng.randint(0, len(content)))
    else:
        frames[at] = (kind, flags, number, _mutate_content(rng, kind, content))
    return b"".join(frame(*each) for each in frames) + rest


def parse(wire: bytes) -> tuple[list[Frame], bytes]:
    """Return the complete frames and the remaining bytes."""
    frames: list[Frame] = []
    at = 0
    while len(wire) - at >= _HEAD_BYTES:
        start = at + _HEAD_BYTES
        end = start + int.from_bytes(wire[at : at + 3], "big")
        if end > len(wire):
            break
        number = int.from_bytes(wire[at + 5 : start], "big")
        frames.append((wire[at + 3], wire[at + 4], number, wire[start:end]))
        at = end
    return frames, wire[at:]


def _split(original: Frame, at: int) -> list[Frame]:
    """Split a frame into two equivalent ones."""
    kind, flags, number, content = original
    if kind == HEADERS:
        rest: Frame = (CONTINUATION, flags & END_HEADERS, number, content[at:])
        return [(kind, flags & ~END_HEADERS, number, content[:at]), rest]
    return [(kind, flags & ~1, number, content[:at]), (kind, flags, number, content[at:])]


def _mutate_content(rng: random.Random, kind: int, content: bytes) -> bytes:
    message = content[_PREFIX_BYTES:]
    if kind == DATA and message and rng.random() < 0.9:
        for _ in range(rng.choice([1, 1, 2, 3])):
            message = mutate_protobuf_field(rng, message)
        return b"\0" + len(message).to_bytes(4, "big") + message
    at = rng.randint(0, len(content))
    edge = (rng.choice(BOUNDARY_VALUES) % 2**32).to_bytes(4, "big")
    return rng.choice(
        [
            b"",
            content[:at],
            content * 2,
            content[:at] + edge + content[at + 4 :],
            content[:at] + rng.randbytes(1) + content[at + 1 :],
            content[:at] + rng.randbytes(1) + content[at + 1 :],
        ]
    )
