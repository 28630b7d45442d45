"""The keys in a database of etcd: a file of ``snapshot save``, or a member's ``snap/db``.

Its bucket ``key`` has every change since the last compaction: under the revision (8 bytes), ``_``
and the place in its transaction (8 bytes), and ``t`` if it deleted the key, an ``mvccpb.KeyValue``.
``snapshot save`` puts the SHA-256 of the database behind it.

The file is judged before anything is written, and read twice: once to find the last change of each
key, of which no more than the place is kept, and once for the values.
"""

from __future__ import annotations

import hashlib
from binascii import b2a_base64
from typing import TYPE_CHECKING

from google.protobuf.message import DecodeError

from anchor.cli.config.value_types import printable
from anchor.cli.importers.bbolt import Database, damaged
from anchor.cli.importers.json_exports import Unreadable
from anchor.cli.progress import Progress
from anchor.etcd.etcd_pb2 import KeyValue
from anchor.settings import MAX_KEY_BYTES, MAX_VALUE_BYTES_LIMIT

if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import BinaryIO

    from anchor.cli.importers.json_exports import Leased

_REVISION_BYTES = 17
_BLOCK_BYTES = 1 << 20
_SIZE_BITS = 32
_LINE = b'{"key":"%b","value":"%b","key_encoding":"base64","encoding":"base64"}\n'


class Snapshot:
    """The keys as they were last. Raises Unreadable, also if not all of them can be taken."""

    def __init__(self, file: BinaryIO) -> None:
        self._database = Database(file)
        _check_digest(self._database)
        self._places = _find_last(self._database)

    @property
    def lines_bytes(self) -> int:
        """How long all lines are together, nearly."""
        sizes = sum(place % (1 << _SIZE_BITS) for place in self._places)
        return sizes * 4 // 3 + len(_LINE) * len(self._places)

    def lines(self, leased: Leased) -> Iterator[bytes]:
        """Give a line of JSON for each key, in the order in which they were created."""
        for place in self._places:
            found = _read(self._database, place)
            leased.count += found.lease != 0
            yield _LINE % (_in_base64(found.key), _in_base64(found.value))


def _check_digest(database: Database) -> None:
    """Compare it, if there is one: a database without has whole pages."""
    rest = database.size_bytes % 512
    if not rest:
        return
    digest = hashlib.sha256()
    size = database.size_bytes - digest.digest_size
    if rest != digest.digest_size or size < database.end:
        raise Unreadable("the file is cut off amid its checksum; copy it again")
    with Progress("checking", size) as progress:
        for at in range(0, size, _BLOCK_BYTES):
            block = database.read(at, min(_BLOCK_BYTES, size - at))
            digest.update(block)
            progress.add(len(block))
    if digest.digest() != database.read(size, digest.digest_size):
        raise Unreadable("it is damaged: its checksum is not that of its content; copy it again")


def _find_last(database: Database) -> list[int]:
    """Find the last change of each key that is there: its place in the file, and its size."""
    last: dict[bytes, int] = {}
    with Progress("reading", database.end) as progress:
        before = b""
        for elements in database.bucket(b"key"):
            for revision, content, at, is_bucket in elements:
                deletes = revision[_REVISION_BYTES:] == b"t"
                if is_bucket or len(revision) != _REVISION_BYTES + deletes or revision <= before:
                    raise damaged(at, "there is no revision where one should be")
                before = revision
                key = _key_value(content, at).key
                if deletes:
                    last.pop(key, None)
                else:
                    last[key] = (at << _SIZE_BITS) + len(content)
            progress.add(sum(len(content) for _, content, _, _ in elements))
    for key, place in last.items():
        if len(key) > MAX_KEY_BYTES:
            raise _too_large(key, f"has {len(key)} bytes, and a key", MAX_KEY_BYTES)
        if place % (1 << _SIZE_BITS) > MAX_VALUE_BYTES_LIMIT:
            size = len(_read(database, place).value)
            if size > MAX_VALUE_BYTES_LIMIT:
                raise _too_large(
                    key, f"has a value of {size} bytes, and one", MAX_VALUE_BYTES_LIMIT
                )
    return list(last.values())


def _read(database: Database, place: int) -> KeyValue:
    at, size = divmod(place, 1 << _SIZE_BITS)
    return _key_value(database.read(at, size), at)


def _key_value(content: bytes, at: int) -> KeyValue:
    try:
        found = KeyValue.FromString(content)
    except DecodeError:
        found = KeyValue()
    if not found.key:
        raise damaged(at, "here should be a key and its value")
    return found


def _too_large(key: bytes, what: str, most: int) -> Unreadable:
    name = printable(key.decode("utf-8", "surrogateescape"), 100)
    return Unreadable(
        f"the key {name} {what} may have {most}; delete it in etcd, and save another snapshot"
    )


def _in_base64(content: bytes) -> bytes:
    return b2a_base64(content, newline=False)
