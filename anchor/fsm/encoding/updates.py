"""A hand-written codec for updates, the transactions with which Kubernetes writes.

An update compares a key's mod revision for equality and puts that key, perhaps with a session. If
the comparison fails, it reads the key or does nothing. Its bytes are those that protobuf produces
for the same transaction, and any other transaction or encoding is left to protobuf. The tests
compare the two. On three members, this cut the CPU time to convert, check, apply and answer an
update from 99 to 62 µs at 2 KiB, and from 302 to 210 µs at 26 KB (batches of 32, state in memory).
``python -m tests.benchmarks.special_cases updates`` measures the gain in a cluster.

A transaction in the log and etcd's ``TxnRequest`` differ only in a few tags, so one parser reads
both. Here ``*`` is a length, and brackets enclose what is optional::

    0a * 10 02 1a * key [30 revision]           the comparison
    12 * put_tag * 0a * key 12 * value [...]    the put, and its other fields
    [1a * range_tag * 0a * key]                 the read
"""

from __future__ import annotations

import re
import struct
from functools import cache, lru_cache
from itertools import cycle
from typing import TYPE_CHECKING, Final

from anchor.fsm.commands import SESSION_ID_BYTES
from anchor.fsm.encoding.fast_path import varint
from anchor.fsm.transaction import Comparison, Put, Range, Relation, Target, Transaction
from anchor.fsm.write_options import Lifetime

if TYPE_CHECKING:
    from collections.abc import Callable

MAX_UPDATE_KEY_BYTES = 113
"""With a longer key, the length of the comparison may take two bytes."""

type UpdateParts = tuple[bytes, bytes, int, int, bytes, bool]
"""The key, the revision's varint (empty for 0), the start and end of the value, the put's other
fields, and whether a failed comparison reads the key."""
_KEY: Final = 0
_OTHER_FIELDS: Final = 4

_LENGTH = rb"([\x80-\xff]{0,2}[\x01-\x7f])"  # a varint without padding
_REVISION = rb"([\x80-\xff]{0,8}[\x01-\x7f])"  # likewise, and positive
_KEY_OFFSET = 6
_STORE_TAG, _RANGE_TAG = 0x0A, 0x1A
_SESSION_HEAD = bytes((0x2A, SESSION_ID_BYTES))
_command_head = re.compile(rb"\x4a%b" % _LENGTH).match
# The last group is set if the transaction begins by comparing a mod revision for equality.
_head_in_batch = re.compile(rb"\x0a%b\x4a%b(\x0a[\x01-\x7f]\x10\x02)?" % (_LENGTH, _LENGTH)).match
_MOD_REVISION, _EQUAL = Target.MOD_REVISION, Relation.EQUAL
_is_revision_field = re.compile(rb"(?:\x30%b)?" % _REVISION).fullmatch

# Updates whose parts have the same lengths share a layout, which one call unpacks. It holds the
# command's size, that function, and the tags and lengths that it must find.
type _Layout = tuple[int, Callable[[bytes, int], tuple[bytes, ...]], tuple[bytes, ...]]
_SIZE: Final = 0  # of a command with that layout
_layouts: dict[bytes, _Layout] = {}  # by the first bytes of the command in a batch
_LAYOUT_KEY_BYTES = 12
_MAX_LAYOUTS = 1024
# A layout saves 2 µs per use and takes 6 µs to make. Only one miss in 32 makes one, so that sizes
# that rarely repeat cost little.
_caches_layout = cycle([True] + [False] * 31).__next__


def split_update(
    encoded: bytes, begin: int, end: int, put_tag: int, range_tag: int
) -> UpdateParts | None:
    """Split the transaction between two offsets without copying its value; None if no update."""
    key_bytes = encoded[begin + _KEY_OFFSET - 1] if end - begin > _KEY_OFFSET else 0
    if not 0 < key_bytes <= MAX_UPDATE_KEY_BYTES:
        return None
    found = _head_of(key_bytes, put_tag)(encoded, begin, end)
    if found is None:
        return None
    key, revision, operation_length, put_length, value_length = found.groups(b"")
    value_start, put_start = found.end(), found.end(4)
    value_end, put_end = value_start + _length_of(value_length), put_start + _length_of(put_length)
    if (
        begin + 3 + encoded[begin + 1] != found.start(3)
        or found.end(3) + _length_of(operation_length) != put_end
        or not value_end <= put_end <= end
    ):
        return None
    reads = put_end < end
    if reads and (
        end - put_end != _KEY_OFFSET + key_bytes or encoded[put_end:end] != _read(key, range_tag)
    ):
        return None
    return key, revision, value_start, value_end, encoded[value_end:put_end], reads


@cache
def _head_of(key_bytes: int, put_tag: int) -> Callable[[bytes, int, int], re.Match[bytes] | None]:
    """Compile the pattern for all that precedes the value."""
    comparison = rb"\x0a[\x01-\x7f]\x10\x02\x1a.(.{%d})" % key_bytes
    revision = rb"(?:\x30(?:%b|\x00))?" % _REVISION
    put = rb"\x12%b\x%02x%b\x0a\x%02x\1\x12%b" % (_LENGTH, put_tag, _LENGTH, key_bytes, _LENGTH)
    return re.compile(comparison + revision + put, re.DOTALL).match


def number_of(digits: bytes) -> int:
    """Decode a whole varint, several times as fast as ``read_varint``. An empty one is 0."""
    number = 0
    for digit in digits[::-1]:
        number = number << 7 | digit & 0x7F
    return number


_length_of = lru_cache(maxsize=4096)(number_of)  # An object's size rarely changes.


def _read(key: bytes, range_tag: int) -> bytes:
    size = len(key)
    return b"\x1a%c%c%c\x0a%c%b" % (size + 4, range_tag, size + 2, size, key)


def encode_update(
    key: bytes, revision: bytes, value: bytes | memoryview, session: bytes, *, reads: bool
) -> bytes:
    """Encode a command from parts like those of ``split_update``. ``session`` may be empty."""
    key_bytes, value_length = len(key), varint(len(value))
    revision = revision and b"\x30" + revision
    session = session and _SESSION_HEAD + session
    put_bytes = 3 + key_bytes + len(value_length) + len(value) + len(session)
    put_length = varint(put_bytes)
    head = b"\x0a%c\x10\x02\x1a%c%b%b\x12%b\x0a%b\x0a%c%b\x12%b" % (
        4 + key_bytes + len(revision), key_bytes, key, revision,
        varint(1 + len(put_length) + put_bytes), put_length, key_bytes, key, value_length,
    )  # fmt: skip
    tail = session + _read(key, _RANGE_TAG) if reads else session
    return b"".join((b"\x4a", varint(len(head) + len(value) + len(tail)), head, value, tail))


def plain_update_key(command: bytes) -> bytes | None:
    """Return the key of an encoded update without a session, or None for any other command."""
    found = _command_head(command)
    if found is None or found.end() + _length_of(found[1]) != len(command):
        return None
    parts = split_update(command, found.end(), len(command), _STORE_TAG, _RANGE_TAG)
    return None if parts is None or parts[_OTHER_FIELDS] else parts[_KEY]


def read_updates(batch: bytes, begin: int) -> tuple[list[Transaction | None], bytes]:
    """Decode the updates among the consecutive transactions of a batch from an offset on.

    Return them with None in the place of each other transaction, and what is left of the batch for
    protobuf. This accepts nothing that protobuf would reject or encode differently.
    """
    updates: list[Transaction | None] = []
    left: list[bytes] = []
    while True:
        layout = _layouts.get(batch[begin : begin + _LAYOUT_KEY_BYTES])
        if layout is not None and (end := begin + layout[_SIZE]) <= len(batch):
            _, unpack, fixed_fields = layout
            head, key, revision, put, put_key, size, value, read, read_key = unpack(batch, begin)
            if (
                (head, put, size, read) == fixed_fields
                and key == put_key
                and (key == read_key or not read)
                and _is_revision_field(revision)
            ):
                updates.append(_update(key, revision[1:], value, None, reads=bool(read)))
                begin = end
                continue
        found = _head_in_batch(batch, begin)
        if found is None:
            break
        command_length, transaction_length, may_be_update = found.groups()
        start = found.end(2)
        end = start + _length_of(transaction_length)
        if end > len(batch) or found.end(1) + _length_of(command_length) != end:
            break
        update = _decode_update(batch, begin, start, end) if may_be_update else None
        if update is None:
            left.append(batch[begin:end])
        updates.append(update)
        begin = end
    return updates, b"".join((*left, batch[begin:])) if left else batch[begin:]


def _decode_update(batch: bytes, begin: int, start: int, end: int) -> Transaction | None:
    """Decode the command at ``begin``, whose transaction is at ``start``."""
    parts = split_update(batch, start, end, _STORE_TAG, _RANGE_TAG)
    if parts is None:
        return None
    key, revision, value_start, value_end, options, reads = parts
    if not revision and batch[start + 1] != 4 + len(key):
        return None  # Only a request spells out a revision of 0.
    lifetime = None
    if options:
        if options[:-SESSION_ID_BYTES] != _SESSION_HEAD:
            return None
        lifetime = Lifetime(0, options[-SESSION_ID_BYTES:])
    elif _caches_layout():
        _cache_layout(batch, begin, start, parts)
    return _update(key, revision, batch[value_start:value_end], lifetime, reads=reads)


def _cache_layout(batch: bytes, begin: int, start: int, parts: UpdateParts) -> None:
    key, _, value_start, value_end, _, reads = parts
    key_bytes, value_bytes = len(key), value_end - value_start
    key_start, put_start = start + _KEY_OFFSET, start + 2 + batch[start + 1]
    size_start = value_start - 1 - len(varint(value_bytes))
    head, size = batch[begin:key_start], batch[size_start:value_start]
    put = batch[put_start : size_start - key_bytes]
    read = batch[value_end : value_end + _KEY_OFFSET * reads]
    fields = struct.Struct(
        b"%ds%ds%ds%ds%ds%ds%ds%ds%ds" % (
            len(head), key_bytes, put_start - key_start - key_bytes, len(put), key_bytes,
            len(size), value_bytes, len(read), key_bytes * reads,
        )
    )  # fmt: skip
    if len(_layouts) >= _MAX_LAYOUTS:
        _layouts.clear()
    layout = fields.size, fields.unpack_from, (head, put, size, read)
    _layouts[batch[begin : begin + _LAYOUT_KEY_BYTES]] = layout


def _update(
    key: bytes, revision: bytes, value: bytes, lifetime: Lifetime | None, *, reads: bool
) -> Transaction:
    return Transaction(
        (Comparison(key, _MOD_REVISION, _EQUAL, number_of(revision)),),
        (Put(key, value, lifetime),),
        (Range(key),) if reads else (),
    )
