"""Derives new inputs by small mutations, like those of disks, networks and attackers.

Three things make this better than noise: *seeds*, which are real inputs; *tokens*, which are
meaningful to the parser; and boundary values in every common number encoding. Protobuf is also
mutated field by field, so that lengths stay valid and the change gets past the parser.
"""

from __future__ import annotations

import random
from collections.abc import Callable

from tests.fuzzing.mutators.json_values import mutate_json_value
from tests.fuzzing.mutators.protobuf_fields import BOUNDARY_VALUES, mutate_protobuf_field, varint
from tests.fuzzing.target import Target

MUTATION_COUNTS = [1, 1, 1, 2, 2, 3, 5, 8]
HEAD_SWAP_PROBABILITY = 0.02


class Mutator:
    """Generates inputs from a target's seeds. More seeds can be added later."""

    def __init__(self, target: Target) -> None:
        self._seeds: dict[bytes, list[bytes]] = {}  # by head; each head is drawn equally often
        self._target = target
        self._mutations: list[Callable[[random.Random, bytes], bytes]] = [
            _flip, _flip, _overwrite, _number, _number, _cut_out, _cut_off, _double, _move, _noise,
            self._splice, mutate_protobuf_field, mutate_protobuf_field, mutate_protobuf_field,
            mutate_json_value,
        ]  # fmt: skip
        self._mutations += [self._token] * (4 if target.tokens else 0)
        common = len(self._mutations)
        for mutation in target.mutations:
            self._mutations += [mutation] * (common // len(target.mutations))
        for seed in target.seeds:
            self.add(seed)

    def add(self, seed: bytes) -> None:
        """Add a seed."""
        offset = self._target.head_bytes
        self._seeds.setdefault(seed[:offset], []).append(seed[offset:])

    def draw(self, rng: random.Random) -> bytes:
        """Return a mutated copy of a seed. All randomness comes from ``rng``."""
        head, rest = self._choose_seed(rng)
        if rng.random() < HEAD_SWAP_PROBABILITY:
            head, _ = self._choose_seed(rng)
        for _ in range(rng.choice(MUTATION_COUNTS)):
            rest = rng.choice(self._mutations)(rng, rest)
        return head + rest[: self._target.max_bytes]

    def _choose_seed(self, rng: random.Random) -> tuple[bytes, bytes]:
        head = rng.choice(list(self._seeds))
        return head, rng.choice(self._seeds[head])

    def _token(self, rng: random.Random, data: bytes) -> bytes:
        start, end = _choose_range(rng, data)
        if rng.random() < 0.5:
            end = start
        return data[:start] + rng.choice(self._target.tokens) + data[end:]

    def _splice(self, rng: random.Random, data: bytes) -> bytes:
        """Join a prefix of the input to a suffix of another seed."""
        _, other = self._choose_seed(rng)
        return data[: rng.randint(0, len(data))] + other[rng.randint(0, len(other)) :]


def _choose_range(rng: random.Random, data: bytes) -> tuple[int, int]:
    """Choose a range of the input, usually a short one."""
    start = rng.randint(0, len(data))
    return start, min(len(data), start + rng.choice([1, 1, 2, 4, 8, 16, 64, 512, len(data)]))


def _flip(rng: random.Random, data: bytes) -> bytes:
    if not data:
        return data
    offset = rng.randrange(len(data))
    return data[:offset] + bytes([data[offset] ^ 1 << rng.randrange(8)]) + data[offset + 1 :]


def _overwrite(rng: random.Random, data: bytes) -> bytes:
    start, end = _choose_range(rng, data)
    return data[:start] + bytes([rng.choice([0, 0xFF, 0x20, 0x41])]) * (end - start) + data[end:]


def _number(rng: random.Random, data: bytes) -> bytes:
    """Overwrite some bytes with an encoded boundary value."""
    value = rng.choice(BOUNDARY_VALUES)
    size = rng.choice([1, 2, 4, 8])
    order = rng.choice(["big", "little", "varint", "text"])
    if order == "varint":
        written = varint(value)
    elif order == "text":
        written = b"%d" % value
    else:
        written = (value % (1 << 8 * size)).to_bytes(size, "big" if order == "big" else "little")
    offset = rng.randint(0, len(data))
    return data[:offset] + written + data[offset + len(written) :]


def _cut_out(rng: random.Random, data: bytes) -> bytes:
    start, end = _choose_range(rng, data)
    return data[:start] + data[end:]


def _cut_off(rng: random.Random, data: bytes) -> bytes:
    return data[: rng.randint(0, len(data))]


def _double(rng: random.Random, data: bytes) -> bytes:
    start, end = _choose_range(rng, data)
    return data[:end] + data[start:end] * rng.choice([1, 1, 2, 100]) + data[end:]


def _move(rng: random.Random, data: bytes) -> bytes:
    start, end = _choose_range(rng, data)
    rest = data[:start] + data[end:]
    offset = rng.randint(0, len(rest))
    return rest[:offset] + data[start:end] + rest[offset:]


def _noise(rng: random.Random, data: bytes) -> bytes:
    start, end = _choose_range(rng, data)
    return data[:start] + rng.randbytes(rng.choice([end - start, 1, 7])) + data[end:]
