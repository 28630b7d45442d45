"""Mutates protobuf one field at a time, so that the result still parses.

It uses only the wire format, not the schemas: a tag has a field's number and type, and a
length-delimited field may be bytes, text or a nested message (protobuf.dev, "Encoding").
"""

from __future__ import annotations

import random

from tests.fuzzing.mutators.json_values import mutate_json_value

BOUNDARY_VALUES = [0, 1, 2, 0x7F, 0x80, 0xFF, 0x7FFF, 0xFFFF, 2**31 - 1, 2**31, 2**32 - 1, 2**32]
BOUNDARY_VALUES += [2**62, 2**63 - 1, 2**63, 2**64 - 2, 2**64 - 1]
_VARINT, _FIXED_64, _WITH_LENGTH, _FIXED_32 = 0, 1, 2, 5

Field = tuple[int, int, bytes]  # number, type, content (a varint stays encoded)


def mutate_protobuf_field(rng: random.Random, wire: bytes) -> bytes:
    """Change, drop, duplicate, move or renumber a field at any depth, if the input parses."""
    fields = parse(wire)
    if not fields:
        return wire
    # Larger fields have more ways to be wrong, so they are chosen more often.
    (index,) = rng.choices(range(len(fields)), [1 + min(50, len(field[2])) for field in fields])
    change = rng.randrange(12)
    if change == 0:
        del fields[index]
    elif change == 1:
        fields.insert(rng.randint(0, len(fields)), fields[index])
    elif change == 2:
        other = rng.randrange(len(fields))
        fields[index], fields[other] = fields[other], fields[index]
    elif change == 3:
        _, kind, content = fields[index]
        fields[index] = (rng.choice([1, 2, 3, 4, 5, 6, 7, 8, 9, 15, 100]), kind, content)
    elif change == 4:  # copy the content of another field
        number, kind, _ = fields[index]
        alike = [content for _, other_kind, content in fields if other_kind == kind]
        fields[index] = (number, kind, rng.choice(alike))
    else:
        number, kind, content = fields[index]
        fields[index] = (number, kind, _mutate_content(rng, kind, content))
    return b"".join(map(_write, fields))


def parse(wire: bytes) -> list[Field]:
    """Split a message into fields. Return an empty list if it does not parse."""
    fields: list[Field] = []
    position = 0
    while position < len(wire):
        tag, position = _read_varint(wire, position)
        number, kind = tag >> 3, tag & 7
        start = position
        if kind == _VARINT:
            _, position = _read_varint(wire, position)
        elif kind in (_FIXED_64, _FIXED_32):
            position += 8 if kind == _FIXED_64 else 4
        elif kind == _WITH_LENGTH:
            length, start = _read_varint(wire, position)
            position = start + length
        else:
            return []
        if not number or position > len(wire):
            return []
        fields.append((number, kind, wire[start:position]))
    return fields


def varint(value: int) -> bytes:
    """Encode a number as a base-128 varint."""
    written = bytearray()
    while value >= 0x80:
        written.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes([*written, value])


def _mutate_content(rng: random.Random, kind: int, content: bytes) -> bytes:
    if kind == _VARINT:
        value, _ = _read_varint(content, 0)
        return varint(rng.choice([*BOUNDARY_VALUES, value + 1, max(0, value - 1)]) % 2**64)
    if kind != _WITH_LENGTH:
        return rng.choice(BOUNDARY_VALUES).to_bytes(8, "little")[: len(content)]
    if parse(content) and rng.random() < 0.8:
        return mutate_protobuf_field(rng, content)
    if rng.random() < (0.9 if content.startswith(b"{") else 0.1):
        return mutate_json_value(rng, content)
    index = rng.randint(0, len(content))
    return rng.choice(
        [
            b"",
            content[:index],
            content * 2,
            content[:index] + rng.randbytes(1) + content[index + 1 :],
        ]
    )


def _read_varint(wire: bytes, position: int) -> tuple[int, int]:
    """Return a varint and its end offset, which is beyond ``wire`` if it is truncated."""
    value = shift = 0
    while position < len(wire):
        byte = wire[position]
        position += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value, position
        shift += 7
    return value, len(wire) + 1


def _write(field: Field) -> bytes:
    number, kind, content = field
    length = varint(len(content)) if kind == _WITH_LENGTH else b""
    return varint(number << 3 | kind) + length + content
