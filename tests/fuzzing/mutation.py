"""Derives new inputs by small mutations, like those of disks, networks and attackers.

Three things make this better than noise: *seeds*, which are real inputs; *tokens*, which are
meaningful to the parser; and boundary values in every common number encoding. Protobuf is also
mutated field by field, so that lengths stay valid and the change gets past the parser.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.fuzzing.documents import with_another_value
from tests.fuzzing.fields import EDGES, varint, with_another_field

if TYPE_CHECKING:
    import random
    from collections.abc import Callable

    from tests.fuzzing.target import Target

MOST_CHANGES = [1, 1, 1, 2, 2, 3, 5, 8]
OTHER_HEADS = 0.02


class Mutator:
    """Generates inputs from a target's seeds. More seeds can be added later."""

    def __init__(self, target: Target) -> None:
        self._seeds: dict[bytes, list[bytes]] = {}  # by head; each head is drawn equally often
        self._target = target
        self._changes: list[Callable[[random.Random, bytes], bytes]] = [
            _flip, _flip, _overwrite, _number, _number, _cut_out, _cut_off, _double, _move, _noise,
            self._splice, with_another_field, with_another_field, with_another_field,
            with_another_value,
        ]  # fmt: skip
        self._changes += [self._token] * (4 if target.tokens else 0)
        common = len(self._changes)
        for change in target.changes:
            self._changes += [change] * (common // len(target.changes))
        for seed in target.seeds:
            self.add(seed)

    def add(self, seed: bytes) -> None:
        """Add a seed."""
        at = self._target.head_bytes
        self._seeds.setdefault(seed[:at], []).append(seed[at:])

    def draw(self, rng: random.Random) -> bytes:
        """Return a mutated copy of a seed. All randomness comes from ``rng``."""
        head, rest = self._any(rng)
        if rng.random() < OTHER_HEADS:
            head, _ = self._any(rng)
        for _ in range(rng.choice(MOST_CHANGES)):
            rest = rng.choice(self._changes)(rng, rest)
        return head + rest[: self._target.bytes_max]

    def _any(self, rng: random.Random) -> tuple[bytes, bytes]:
        head = rng.choice(list(self._seeds))
        return head, rng.choice(self._seeds[head])

    def _token(self, rng: random.Random, given: bytes) -> bytes:
        start, end = _piece(rng, given)
        if rng.random() < 0.5:
            end = start
        return given[:start] + rng.choice(self._target.tokens) + given[end:]

    def _splice(self, rng: random.Random, given: bytes) -> bytes:
        """Join a prefix of the input to a suffix of another seed."""
        _, other = self._any(rng)
        return given[: rng.randint(0, len(given))] + other[rng.randint(0, len(other)) :]


def _piece(rng: random.Random, given: bytes) -> tuple[int, int]:
    """Choose a range of the input, usually a short one."""
    start = rng.randint(0, len(given))
    return start, min(len(given), start + rng.choice([1, 1, 2, 4, 8, 16, 64, 512, len(given)]))


def _flip(rng: random.Random, given: bytes) -> bytes:
    if not given:
        return given
    at = rng.randrange(len(given))
    return given[:at] + bytes([given[at] ^ 1 << rng.randrange(8)]) + given[at + 1 :]


def _overwrite(rng: random.Random, given: bytes) -> bytes:
    start, end = _piece(rng, given)
    return given[:start] + bytes([rng.choice([0, 0xFF, 0x20, 0x41])]) * (end - start) + given[end:]


def _number(rng: random.Random, given: bytes) -> bytes:
    """Overwrite some bytes with an encoded boundary value."""
    value = rng.choice(EDGES)
    size = rng.choice([1, 2, 4, 8])
    order = rng.choice(["big", "little", "varint", "text"])
    if order == "varint":
        written = varint(value)
    elif order == "text":
        written = b"%d" % value
    else:
        written = (value % (1 << 8 * size)).to_bytes(size, "big" if order == "big" else "little")
    at = rng.randint(0, len(given))
    return given[:at] + written + given[at + len(written) :]


def _cut_out(rng: random.Random, given: bytes) -> bytes:
    start, end = _piece(rng, given)
    return given[:start] + given[end:]


def _cut_off(rng: random.Random, given: bytes) -> bytes:
    return given[: rng.randint(0, len(given))]


def _double(rng: random.Random, given: bytes) -> bytes:
    start, end = _piece(rng, given)
    return given[:end] + given[start:end] * rng.choice([1, 1, 2, 100]) + given[end:]


def _move(rng: random.Random, given: bytes) -> bytes:
    start, end = _piece(rng, given)
    rest = given[:start] + given[end:]
    at = rng.randint(0, len(rest))
    return rest[:at] + given[start:end] + rest[at:]


def _noise(rng: random.Random, given: bytes) -> bytes:
    start, end = _piece(rng, given)
    return given[:start] + rng.randbytes(rng.choice([end - start, 1, 7])) + given[end:]
