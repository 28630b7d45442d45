"""A hand-written codec for common writes, which every member decodes.

It implements the protobuf wire format of ``proto/anchor/v1/fsm.proto`` two to three times faster
than the protobuf library. Rare commands are left to the library
(:mod:`anchor.fsm.encoding.commands`). The tests compare the two.
"""

from __future__ import annotations

import re
import struct
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any

from anchor.fsm.commands import MAX_TTL_MS, SESSION_ID_BYTES
from anchor.fsm.errors import MalformedPayloadError
from anchor.fsm.write_options import IdempotencyKey, Lifetime, SessionSequence

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.fsm.commands import WriteFields

# Field tags, one line each for: a batch, a command, a put (a delete has only the key), an
# idempotency key and a lifetime.
COMMAND_TAG = 0x0A
PUT_TAG, DELETE_TAG, IN_SESSION_TAG, BY_KEY_TAG = 0x0A, 0x12, 0x3A, 0x42
KEY_TAG, VALUE_TAG = 0x0A, 0x12
DIGEST_TAG, FINGERPRINT_TAG, OTHER_DIGEST_TAG = 0x0A, 0x11, 0x1A
TTL_TAG, SESSION_TAG = 0x61, 0x6A

_SHORT = 0x80  # a length below it takes one byte
_MEDIUM = _SHORT**2  # a length below it takes two bytes
_MAX_VARINT_BYTES = 10
_ONE_BYTE = [bytes((number,)) for number in range(_SHORT)]
_two_bytes = struct.Struct("BB").pack

# A short write starts with six bytes: the tag and length of the command, of the operation and of
# the key. They determine the layout of the rest, and most writes repeat an earlier layout. Each
# layout is therefore compiled once, and one call unpacks the whole write. That takes 1 µs per
# member instead of protobuf's 4 µs, out of about 200 µs per write across three members (CPU time;
# decode_batch of 64 writes, best of seven rounds). There are fewer than 16,000 layouts, of 600
# bytes each.
#
# In a longer put, up to 2 MiB, each of these lengths takes up to three bytes. There are many more
# such layouts, so their cache starts afresh when it is full. Protobuf would copy each value thrice.
_HEAD_BYTES = 6
_USUAL_LONGER_HEAD_BYTES = 8  # of a put of up to 16 KiB with a short key
_LENGTH = rb"([\x80-\xff]{0,2}[\x01-\x7f])"  # a varint without padding
_longer_head = re.compile(rb"\x0a%b\x0a%b\x0a%b" % (_LENGTH, _LENGTH, _LENGTH)).match
_MAX_LONGER_LAYOUTS = 4096
type _Layout = tuple[int, int, bytes, Callable[[bytes, int], tuple[Any, ...]]]
"""The size of the write, the size of its suffix, the value's tag and length, and the unpacker."""
_layouts: dict[bytes, _Layout] = {}
_longer_layouts: dict[bytes, _Layout] = {}

# The suffixes that may follow a put or delete: a session sequence, an idempotency key (digest and
# fingerprint, as separate fields) or a lifetime.
_IN_SESSION, _BY_KEY = "16sQBI", "16sBQ"
_IN_SESSION_SIZE, _BY_KEY_SIZE = struct.calcsize("<" + _IN_SESSION), struct.calcsize("<" + _BY_KEY)
_IN_SESSION_HEAD = bytes((IN_SESSION_TAG, _IN_SESSION_SIZE))
_BY_KEY_HEAD = bytes((BY_KEY_TAG, 2 + _BY_KEY_SIZE, DIGEST_TAG, 16))
_IN_SESSION_BYTES = len(_IN_SESSION_HEAD) + _IN_SESSION_SIZE
_WITH_SESSION_HEAD = bytes((SESSION_TAG, SESSION_ID_BYTES))
_TTL_BYTES, _WITH_SESSION_BYTES = 1 + 8, len(_WITH_SESSION_HEAD) + SESSION_ID_BYTES
# The struct format of each suffix, by its size.
_SUFFIX_FORMATS = {
    0: "",
    _IN_SESSION_BYTES: f"{len(_IN_SESSION_HEAD)}s{_IN_SESSION}",
    len(_BY_KEY_HEAD) + _BY_KEY_SIZE: f"{len(_BY_KEY_HEAD)}s{_BY_KEY}",
    _TTL_BYTES: "BQ",
    _WITH_SESSION_BYTES: f"{len(_WITH_SESSION_HEAD)}s{SESSION_ID_BYTES}s",
}
encode_session_sequence: Callable[[bytes, int, int, int], bytes] = partial(
    struct.Struct("<" + _SUFFIX_FORMATS[_IN_SESSION_BYTES]).pack, _IN_SESSION_HEAD
)
"""Returns the suffix for a write in a session, given the fields of SessionSequence."""


def varint(number: int) -> bytes:
    """Encode ``number`` in base 128, least significant digit first."""
    if number < _SHORT:
        return _ONE_BYTE[number]
    if number < _MEDIUM:
        return _two_bytes(number & 0x7F | 0x80, number >> 7)
    return _two_bytes(number & 0x7F | 0x80, number >> 7 & 0x7F | 0x80) + _upper_digits(number >> 14)


@lru_cache(maxsize=4096)  # Those of revisions, indexes and times rarely change.
def _upper_digits(number: int) -> bytes:
    encoded = bytearray()
    while number >= _SHORT:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


def read_varint(encoded: bytes | memoryview, offset: int = 0) -> tuple[int, int]:
    """Return the varint at an offset, and the offset after it.

    Raises IndexError if it is incomplete, and ValueError if it is too long.
    """
    number = 0
    for count in range(_MAX_VARINT_BYTES):
        byte = encoded[offset + count]
        number |= (byte & 0x7F) << 7 * count
        if byte < _SHORT:
            return number, offset + count + 1
    raise ValueError(f"a varint has more than {_MAX_VARINT_BYTES} bytes")


def encode_put(key: bytes, value: bytes) -> bytes:
    """Encode a put command."""
    key_bytes, value_bytes = len(key), len(value)
    put_bytes = key_bytes + value_bytes + 4
    if put_bytes < _SHORT and key and value:
        return b"\x0a%c\x0a%c%b\x12%c%b" % (put_bytes, key_bytes, key, value_bytes, value)
    if key_bytes < _SHORT <= value_bytes < _MEDIUM and key:
        sizes = varint(put_bytes + 1), key_bytes, key, varint(value_bytes)
        return b"\x0a%b\x0a%c%b\x12%b%b" % (*sizes, value)
    head = _field(KEY_TAG, key)
    if value:  # the value may be large, so it is copied only once
        head += _ONE_BYTE[VALUE_TAG] + varint(value_bytes)
    return b"".join((_ONE_BYTE[PUT_TAG], varint(len(head) + value_bytes), head, value))


def read_plain_put(fields: bytes) -> tuple[bytes, int] | None:
    """Return the key and the size of the value in a put's fields, without copying the value.

    etcd's ``PutRequest`` numbers its key and value as a command does. Return None unless the fields
    are exactly a key of under 128 bytes and a value, encoded as ``encode_put`` would.
    """
    size = len(fields)
    if size < 2 or fields[0] != KEY_TAG or not 0 < fields[1] < _SHORT:
        return None
    key_end = 2 + fields[1]
    value_bytes, value_head = _value_in(size - key_end)
    if not value_bytes or not fields.startswith(value_head, key_end):
        return None
    return fields[2:key_end], value_bytes


def wrap_put(fields: bytes) -> bytes:
    """Return the put command for fields that ``read_plain_put`` accepts."""
    return _ONE_BYTE[PUT_TAG] + varint(len(fields)) + fields


@lru_cache(maxsize=4096)
def _value_in(field_bytes: int) -> tuple[int, bytes]:
    """Return the size of the value that fills such a field, or 0, and its tag and length."""
    # The length takes one to three bytes.
    value_bytes = field_bytes - 2 - (field_bytes > _SHORT + 1) - (field_bytes > _MEDIUM + 2)
    if value_bytes < 1:
        return 0, b""
    value_head = _ONE_BYTE[VALUE_TAG] + varint(value_bytes)
    return value_bytes if len(value_head) + value_bytes == field_bytes else 0, value_head


def encode_delete(key: bytes) -> bytes:
    """Encode a delete command."""
    delete = _field(KEY_TAG, key)
    return _ONE_BYTE[DELETE_TAG] + varint(len(delete)) + delete


def write_options_offset(command: bytes) -> int:
    """Return the offset after the key and value of an encoded put or delete."""
    size = command[1]
    if size < _SHORT:
        return 2 + size
    size, offset = read_varint(command, 1)
    return offset + size


def session_of_options(options: bytes) -> bytes:
    """Return the session ID if a write's only option is a session sequence, else ``b""``."""
    is_sequence = len(options) == _IN_SESSION_BYTES and options.startswith(_IN_SESSION_HEAD)
    return options[2 : 2 + SESSION_ID_BYTES] if is_sequence else b""


def encode_idempotency_key(digest: bytes, fingerprint: int, other_digest: bytes = b"") -> bytes:
    """Return the suffix that adds an idempotency key to an encoded put or delete."""
    by_key = _field(DIGEST_TAG, digest)
    if fingerprint:
        by_key += _ONE_BYTE[FINGERPRINT_TAG] + fingerprint.to_bytes(8, "little")
    by_key += _field(OTHER_DIGEST_TAG, other_digest)
    return _ONE_BYTE[BY_KEY_TAG] + varint(len(by_key)) + by_key


def encode_lifetime(lifetime: Lifetime) -> bytes:
    """Return the suffix that gives an encoded put a TTL or a session. It must come last."""
    if lifetime.ttl_ms:
        return _ONE_BYTE[TTL_TAG] + lifetime.ttl_ms.to_bytes(8, "little")
    return _field(SESSION_TAG, lifetime.session)


def decode_session_sequence(encoded: bytes) -> SessionSequence:
    """Decode the ``in_session`` field of a command. Raises MalformedPayloadError."""
    if len(encoded) != _IN_SESSION_SIZE:
        raise MalformedPayloadError(f"invalid session sequence of {len(encoded)} bytes")
    return SessionSequence._make(struct.unpack("<" + _IN_SESSION, encoded))


def read_writes(  # noqa: C901, PLR0912 - a call per write would be a measurable cost
    batch: bytes,
) -> tuple[list[WriteFields], int]:
    """Decode the common writes at the start of a batch. Return them and the offset of the rest.

    Decoding stops at the first command of another shape. It accepts nothing that protobuf would
    reject or encode differently. A delete unpacks with an empty value.
    """
    writes: list[WriteFields] = []
    begin, batch_bytes, cached_layout = 0, len(batch), _layouts.get
    while begin < batch_bytes and batch[begin] == COMMAND_TAG:
        head = batch[begin : begin + _HEAD_BYTES]
        layout = (
            cached_layout(head)
            or _longer_layouts.get(batch[begin : begin + _USUAL_LONGER_HEAD_BYTES])
            or _layout_of(head)
            or _layout_of_longer(batch, begin)
        )
        if layout is None:
            break
        size, suffix_bytes, value_head, unpack = layout
        if begin + size > batch_bytes:
            break
        if not suffix_bytes:
            key, found, value = unpack(batch, begin)
            if found != value_head:
                break
            writes.append((key, value or None, None, None))
        elif suffix_bytes == _IN_SESSION_BYTES:
            key, found, value, suffix_head, session, sequence, kept, fingerprint = unpack(
                batch, begin
            )
            if found != value_head or suffix_head != _IN_SESSION_HEAD:
                break
            dedup = SessionSequence(session, sequence, kept, fingerprint)
            writes.append((key, value or None, None, dedup))
        elif suffix_bytes == _TTL_BYTES:
            key, found, value, ttl_head, ttl_ms = unpack(batch, begin)
            if found != value_head or ttl_head != TTL_TAG or not 0 < ttl_ms <= MAX_TTL_MS:
                break
            if not value:
                break
            writes.append((key, value, None, Lifetime(ttl_ms, b"")))
        elif suffix_bytes == _WITH_SESSION_BYTES:
            key, found, value, session_head, session = unpack(batch, begin)
            if found != value_head or session_head != _WITH_SESSION_HEAD or not value:
                break
            writes.append((key, value, None, Lifetime(0, session)))
        else:
            key, found, value, suffix_head, digest, tag, fingerprint = unpack(batch, begin)
            heads = found, suffix_head, tag
            if heads != (value_head, _BY_KEY_HEAD, FINGERPRINT_TAG) or not fingerprint:
                break
            writes.append((key, value or None, None, IdempotencyKey(digest, fingerprint, b"")))
        begin += size
    return writes, begin


def _layout_of(head: bytes) -> _Layout | None:
    """Compile and cache the layout of a write with this header; None if it is not short."""
    if len(head) < _HEAD_BYTES or head[1] >= _SHORT:
        return None
    tag, size, operation, put_bytes, key_tag, key_bytes = head
    if tag != COMMAND_TAG or key_tag != KEY_TAG or not key_bytes:
        return None
    suffix_bytes = size - 2 - put_bytes
    left_bytes = put_bytes - 2 - key_bytes  # the value with its tag and length
    if operation == PUT_TAG and left_bytes > 2:
        value_head = bytes((VALUE_TAG, left_bytes - 2))
    elif operation == DELETE_TAG and not left_bytes:
        value_head = b""
    else:
        return None
    layout = _layout((_HEAD_BYTES, key_bytes, left_bytes, suffix_bytes), value_head)
    if layout is not None:
        _layouts[head] = layout
    return layout


def _layout_of_longer(batch: bytes, begin: int) -> _Layout | None:
    """Compile and cache the layout of a longer put; None if it is left to protobuf."""
    found = _longer_head(batch, begin)
    if found is None:
        return None
    head = found[0]
    layout = _longer_layouts.get(head)
    if layout is not None:
        return layout
    size, put_bytes, key_bytes = (read_varint(length)[0] for length in found.groups())
    left_bytes = put_bytes - (len(head) - (found.end(2) - begin)) - key_bytes
    value_bytes, value_head = _value_in(left_bytes)
    if not value_bytes:
        return None
    suffix_bytes = size - 1 - len(found[2]) - put_bytes
    layout = _layout((len(head), key_bytes, left_bytes, suffix_bytes), value_head)
    if layout is not None:
        if len(_longer_layouts) == _MAX_LONGER_LAYOUTS:
            _longer_layouts.clear()
        _longer_layouts[head] = layout
    return layout


def _layout(sizes: tuple[int, int, int, int], value_head: bytes) -> _Layout | None:
    """Compile a layout from the sizes of the header, key, tagged value and suffix."""
    head_bytes, key_bytes, left_bytes, suffix_bytes = sizes
    if suffix_bytes not in _SUFFIX_FORMATS:
        return None
    value_head_bytes = len(value_head)
    reader = struct.Struct(
        f"<{head_bytes}x{key_bytes}s{value_head_bytes}s{left_bytes - value_head_bytes}s"
        f"{_SUFFIX_FORMATS[suffix_bytes]}"
    )
    return reader.size, suffix_bytes, value_head, reader.unpack_from


def _field(tag: int, content: bytes) -> bytes:
    """Encode a bytes field, which is omitted if empty."""
    return _ONE_BYTE[tag] + varint(len(content)) + content if content else b""
