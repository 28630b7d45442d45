"""Header compression (HPACK). Sections refer to RFC 7541.

A client that repeats a call sends the same few bytes, which refer to the connection's dynamic
table. The decoder therefore caches the result for each block until that table changes. grpc-go
changes it with almost every call that has a deadline, because it indexes ``grpc-timeout`` too. So
an uncached block must be cheap as well: an indexed field is one list lookup, and strings are
Huffman-decoded once. That matters most for a JWT, which the timeouts keep evicting from the table,
and which is sent with every call if it exceeds the table's 4 KiB.

The encoder never uses the dynamic table, so its output can be computed once for all connections.
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING

from hpack import HPACKError
from hpack.huffman_table import decode_huffman
from hpack.table import HeaderTable

from anchor.conventions.bounded_cache import BoundedCache
from anchor.http2.frames import COMPRESSION_ERROR, DEFAULT_TABLE_BYTES, ProtocolError

if TYPE_CHECKING:
    from collections.abc import Callable

Field = tuple[bytes, bytes]
Headers = list[Field]

EMPTY_TABLE_UPDATE = b"\x20"  # §6.3: sets the size of the dynamic table to 0
_MAX_CACHED_BLOCKS = 128
_MAX_CACHED_BYTES = 2048  # of each block, and of its fields
_STATIC_TABLE: tuple[Field, ...] = ((b"", b""), *HeaderTable.STATIC_TABLE)  # indexes start at 1
_STATIC_FIELDS = {field: index for index, field in enumerate(_STATIC_TABLE)}
_STATIC_NAMES = {name: index for (name, _), index in _STATIC_FIELDS.items()}
_FIRST_DYNAMIC_INDEX = len(_STATIC_TABLE)
_ENTRY_OVERHEAD_BYTES = 32  # §4.1
_SHORT_STRING_BYTES = 16
_MAX_INTEGER = 1 << 20
_MAX_FIELDS = 256  # a browser sends each of up to 180 cookies as a field


def encode_headers(headers: Headers) -> bytes:
    """Encode a block of static-table references (§6.1) and unindexed literals (§6.2.2)."""
    parts = []
    for name, value in headers:
        if index := _STATIC_FIELDS.get((name, value)):
            parts.append(bytes((0x80 | index,)))
            continue
        index = _STATIC_NAMES.get(name, 0)
        parts.append(_encode_integer(index, 0x0F))
        for text in (value,) if index else (name, value):
            parts += _encode_integer(len(text), 0x7F), text
    return b"".join(parts)


def decoded_bytes(fields: Headers) -> int:
    """Return the size of decoded fields. One byte of a block can expand to 4 KiB."""
    return sum([len(name) + len(value) for name, value in fields])


class HeaderDecoder[R]:
    """Decodes the blocks of one connection, all of which must pass through it in order.

    ``parse_request`` converts the fields of a request to the form that ``decode_request`` returns.
    Both decoding methods raise ProtocolError.
    """

    def __init__(self, parse_request: Callable[[Headers], R]) -> None:
        self._parse_request = parse_request
        # §2.3.3: the static table, and then the dynamic one with its newest entry first.
        self._table: Headers = list(_STATIC_TABLE)
        self._table_bytes = 0  # of the dynamic entries
        self._max_table_bytes = DEFAULT_TABLE_BYTES
        self._table_changed = False
        self._cache: dict[bytes, R] = {}

    def decode_request(self, block: bytes) -> R:
        """Decode and parse a request's headers. The result may be shared: do not modify it."""
        request = self._cache.get(block)
        if request is not None:
            return request
        self._table_changed = False
        fields = self.decode(block)
        request = self._parse_request(fields)
        if not self._table_changed and max(len(block), decoded_bytes(fields)) <= _MAX_CACHED_BYTES:
            if len(self._cache) >= _MAX_CACHED_BLOCKS:
                self._cache.clear()
            self._cache[block] = request
        return request

    def decode(self, block: bytes) -> Headers:
        """Return the fields of a block."""
        try:
            fields = self._decode_fields(block)
        except (HPACKError, IndexError) as error:
            raise ProtocolError(COMPRESSION_ERROR, "invalid header block") from error
        if len(fields) > _MAX_FIELDS:
            raise ProtocolError(COMPRESSION_ERROR, "too many header fields")
        return fields

    def _decode_fields(self, block: bytes) -> Headers:
        fields: Headers = []
        table, offset, end = self._table, 0, len(block)
        while offset < end:
            first = block[offset]
            if 0x80 < first < 0xFF:  # §6.1: an indexed field, whose index fits this byte
                fields.append(table[first - 0x80])
                offset += 1
            elif first >= 0x80:
                index, offset = _decode_integer(block, offset, 0x7F)
                fields.append(self._lookup(index))
            elif first >= 0x40:  # §6.2.1: a literal that is added to the table
                field, offset = self._decode_literal(block, offset, 0x3F)
                fields.append(field)
                table.insert(_FIRST_DYNAMIC_INDEX, field)
                self._table_bytes += len(field[0]) + len(field[1]) + _ENTRY_OVERHEAD_BYTES
                self._evict()
            elif first >= 0x20:  # §6.3: a table size update, which must precede all fields
                size, offset = _decode_integer(block, offset, 0x1F)
                if size > DEFAULT_TABLE_BYTES or fields:
                    raise IndexError
                self._max_table_bytes = size
                self._evict()
            else:  # §6.2.2 and §6.2.3: a literal that is not indexed
                field, offset = self._decode_literal(block, offset, 0x0F)
                fields.append(field)
        return fields

    def _lookup(self, index: int) -> Field:
        if not index:
            raise IndexError
        return self._table[index]

    def _decode_literal(self, block: bytes, offset: int, mask: int) -> tuple[Field, int]:
        index, offset = _decode_integer(block, offset, mask)
        if index:
            name = self._table[index][0]
        else:
            name, offset = _decode_string(block, offset)
        value, offset = _decode_string(block, offset)
        return (name, value), offset

    def _evict(self) -> None:
        """After a change, clear the cache and evict old entries until the table fits (§4.3)."""
        self._table_changed = True
        self._cache.clear()
        while self._table_bytes > self._max_table_bytes:
            name, value = self._table.pop()
            self._table_bytes -= len(name) + len(value) + _ENTRY_OVERHEAD_BYTES


def _encode_integer(number: int, mask: int) -> bytes:
    """Encode an HPACK integer whose prefix is the ``mask`` bits of a byte (RFC 7541 §5.1)."""
    if number < mask:
        return bytes((number,))
    encoded, number = [mask], number - mask
    while number >= 0x80:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes((*encoded, number))


def _decode_integer(block: bytes, offset: int, mask: int) -> tuple[int, int]:
    """Return an integer (§5.1) and the offset after it."""
    number = block[offset] & mask
    offset += 1
    if number < mask:
        return number, offset
    shift = 0
    while True:
        byte = block[offset]
        offset += 1
        number += (byte & 0x7F) << shift
        shift += 7
        if number > _MAX_INTEGER or shift > 28:
            raise IndexError
        if byte < 0x80:
            return number, offset


def _decode_string(block: bytes, offset: int) -> tuple[bytes, int]:
    """Return a string (§5.2) and the offset after it."""
    is_huffman = block[offset] >= 0x80
    size, offset = _decode_integer(block, offset, 0x7F)
    end = offset + size
    if end > len(block):
        raise IndexError
    text = block[offset:end]
    if not is_huffman:
        return text, end
    if size <= _SHORT_STRING_BYTES:
        return _decode_short_huffman(text), end
    # Decoding makes a string at most 8/5 as long.
    return _long_strings.get(text) or _long_strings.add(text, decode_huffman(text), 3 * size), end


_decode_short_huffman = lru_cache(1024)(decode_huffman)
_long_strings: BoundedCache[bytes, bytes] = BoundedCache(8 << 20)  # about 3,000 JWTs
