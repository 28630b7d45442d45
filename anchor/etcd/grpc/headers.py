"""What the headers of a call say.

They are compressed (HPACK, RFC 7541), by referring to a table of what was said before. So a client
that asks again and again says the same few bytes; while the table does not change, the same bytes
mean the same. And those that change it, by a deadline of their own as a rule, are otherwise made of
fields that were seen before. Both are remembered: to read a block anew takes 40 us with hpack, and
a fifth of it here.
"""

from __future__ import annotations

from typing import NamedTuple

from hpack import HPACKError
from hpack.huffman_table import decode_huffman
from hpack.table import HeaderTable

from anchor.security.tokens import parse_authorization
from anchor.transport.rpc.framing import timeout_seconds
from anchor.transport.rpc.http2 import COMPRESSION_ERROR, ProtocolError

Field = tuple[bytes, bytes]

_STATIC: tuple[Field, ...] = (
    (b"", b""),
    *((name, value) for name, value in HeaderTable.STATIC_TABLE),
)
_TABLE_BYTES = 4096  # RFC 9113 §6.5.2: what it is if nobody says otherwise
_ENTRY_BYTES = 32  # RFC 7541 §4.1: what an entry counts beside its bytes
_LARGEST_INTEGER = 1 << 20
_MAX_FIELDS = 128
_REMEMBERED_MAX = 128  # blocks of a connection, and heads of all of them
_REMEMBERED_BYTES = 2048
_TIMEOUT = b"grpc-timeout"
_PSEUDO = {b":method", b":scheme", b":path", b":authority"}
_OF_HTTP_1 = {b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"}


class RequestHead(NamedTuple):
    """What a call says about itself, but for its deadline."""

    path: bytes = b""
    is_malformed: bool = False  # RFC 9113 §8.1.1: such a request is not answered
    http_status: int = 200  # of the answer, if this is no gRPC
    encoding: bytes = b"identity"
    requires_leader: bool = False
    token: bytes | None = None


Asked = tuple[RequestHead, float | None]
"""A head, and how many seconds the client will wait."""


class HeaderReader:
    """Reads the blocks of one connection; each has to pass here, in their order."""

    def __init__(self) -> None:
        self._entries: list[Field] = []  # the newest is the last
        self._bytes = 0
        self._max_bytes = _TABLE_BYTES
        self._has_changed = False  # the table: then no block means what it did
        self._known: dict[bytes, Asked] = {}

    def read(self, block: bytes) -> Asked:
        """Give what it means; raises ProtocolError."""
        known = self._known.get(block)
        if known is not None:
            return known
        self._has_changed = False
        asked = _meaning(self.fields(block))
        if not self._has_changed and len(block) <= _REMEMBERED_BYTES:
            if len(self._known) >= _REMEMBERED_MAX:
                self._known.clear()
            self._known[block] = asked
        return asked

    def fields(self, block: bytes) -> list[Field]:
        """Give what is written there; raises ProtocolError."""
        try:
            found = self._fields(block)
        except (HPACKError, IndexError) as error:
            raise ProtocolError(COMPRESSION_ERROR, "headers that cannot be read") from error
        if len(found) > _MAX_FIELDS:
            raise ProtocolError(COMPRESSION_ERROR, "too many headers")
        return found

    def _fields(self, block: bytes) -> list[Field]:
        found: list[Field] = []
        at, end = 0, len(block)
        while at < end:
            first = block[at]
            if first >= 0x80:  # §6.1: all of it is in the table
                index, at = _integer(block, at, 0x7F)
                found.append(self._entry(index))
            elif first >= 0x40:  # §6.2.1: the table shall have it
                field, at = self._literal(block, at, 0x3F)
                found.append(field)
                self._add(field)
            elif first >= 0x20:  # §6.3
                size, at = _integer(block, at, 0x1F)
                if size > _TABLE_BYTES or found:
                    raise IndexError
                self._max_bytes = size
                self._shrink()
            else:  # §6.2.2 and §6.2.3
                field, at = self._literal(block, at, 0x0F)
                found.append(field)
        return found

    def _entry(self, index: int) -> Field:
        """§2.3.3: first those that everybody has, then ours, the newest first."""
        if index >= len(_STATIC):
            return self._entries[len(_STATIC) - 1 - index]
        if not index:
            raise IndexError
        return _STATIC[index]

    def _literal(self, block: bytes, at: int, mask: int) -> tuple[Field, int]:
        index, at = _integer(block, at, mask)
        if index:
            name = self._entry(index)[0]
        else:
            name, at = _string(block, at)
        value, at = _string(block, at)
        return (name, value), at

    def _add(self, field: Field) -> None:
        self._entries.append(field)
        self._bytes += len(field[0]) + len(field[1]) + _ENTRY_BYTES
        self._shrink()

    def _shrink(self) -> None:
        """§4.3 and §4.4: the oldest go; what is larger than the table empties it."""
        self._has_changed = True
        self._known.clear()
        while self._bytes > self._max_bytes:
            name, value = self._entries.pop(0)
            self._bytes -= len(name) + len(value) + _ENTRY_BYTES


def _integer(block: bytes, at: int, mask: int) -> tuple[int, int]:
    """§5.1: what fits into the first byte, or what follows it."""
    number = block[at] & mask
    at += 1
    if number < mask:
        return number, at
    shift = 0
    while True:
        byte = block[at]
        at += 1
        number += (byte & 0x7F) << shift
        shift += 7
        if number > _LARGEST_INTEGER or shift > 28:
            raise IndexError
        if byte < 0x80:
            return number, at


def _string(block: bytes, at: int) -> tuple[bytes, int]:
    """§5.2."""
    is_compressed = block[at] >= 0x80
    size, at = _integer(block, at, 0x7F)
    end = at + size
    if end > len(block):
        raise IndexError
    text = block[at:end]
    return (decode_huffman(text) if is_compressed else text), end


# Clients of one program say the same, whatever connection they say it on.
_heads: dict[tuple[Field, ...], RequestHead] = {}


def _meaning(fields: list[Field]) -> Asked:
    deadline: float | None = None
    for at, field in enumerate(fields):
        if field[0] == _TIMEOUT:
            deadline = timeout_seconds((field,))
            del fields[at]
            break
    said = tuple(fields)
    head = _heads.get(said)
    if head is None:
        head = _head(fields)
        if len(_heads) >= _REMEMBERED_MAX:
            _heads.clear()
        if sum(len(name) + len(value) for name, value in fields) <= _REMEMBERED_BYTES:
            _heads[said] = head
    return head, deadline


def _head(fields: list[Field]) -> RequestHead:
    found = dict(fields)
    if _is_malformed(fields, found):
        return RequestHead(is_malformed=True)
    http_status = 200
    if found[b":method"] != b"POST":
        http_status = 405
    elif not found.get(b"content-type", b"").startswith(b"application/grpc"):
        http_status = 415
    return RequestHead(
        path=found[b":path"],
        http_status=http_status,
        encoding=found.get(b"grpc-encoding", b"identity"),
        requires_leader=found.get(b"hasleader") == b"true",
        token=found.get(b"token", parse_authorization(found.get(b"authorization"))),
    )


def _is_malformed(fields: list[Field], found: dict[bytes, bytes]) -> bool:
    """RFC 9113 §8.2 and §8.3. ``:authority`` may be anything, and is not looked at."""
    pseudo = [name for name, _ in fields if name[:1] == b":"]
    return (
        any(name != name.lower() or not name or name in _OF_HTTP_1 for name in found)
        or any(name not in _PSEUDO for name in pseudo)
        or len(set(pseudo)) < len(pseudo)
        or any(name[:1] != b":" for name, _ in fields[: len(pseudo)])  # they come first
        or not (found.get(b":path") and found.get(b":method") and found.get(b":scheme"))
        or found.get(b"te", b"trailers") != b"trailers"
    )
