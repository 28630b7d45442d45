"""Takes the large fields out of a protobuf message, so that the library does not copy them.

The library copies a field when it parses the message, and again when the field is read.
"""

from __future__ import annotations

from anchor.fsm.encoding.fast_path import read_varint

MIN_SPLIT_BYTES = 32 << 10
"""In a smaller message, the two copies take less time than finding the fields."""

_VARINT, _BYTES = 0, 2  # wire types
_MAX_FIELDS = 256  # the library is faster for many small ones
_LONG_TAG = 0x80


def bytes_tag(field_number: int) -> bytes:
    """Return the tag of a field of bytes or of a message. Its number must be below 16."""
    return bytes((field_number << 3 | _BYTES,))


def split_field(wire: bytes | memoryview, tag: bytes) -> tuple[bytes, list[memoryview]] | None:
    """Return the message without the fields that have this tag, and views of their contents.

    Return None for a message that is small, unusual or invalid, which the library must parse whole.
    """
    if len(wire) < MIN_SPLIT_BYTES:
        return None
    view, offset = memoryview(wire), 0
    others: list[memoryview] = []
    found: list[memoryview] = []
    for _ in range(_MAX_FIELDS):
        field_tag = view[offset]
        if field_tag >= _LONG_TAG or field_tag & 7 not in {_VARINT, _BYTES}:
            break
        try:
            number, start = read_varint(view, offset + 1)
        except IndexError, ValueError:
            break
        end = start + number if field_tag & 7 == _BYTES else start
        if end > len(view):
            break
        if field_tag == tag[0]:
            found.append(view[start:end])
        else:
            others.append(view[offset:end])
        if end == len(view):
            return b"".join(others), found
        offset = end
    return None
