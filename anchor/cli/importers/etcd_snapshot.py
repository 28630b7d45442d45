"""Reads the keys in an etcd database: a file from ``snapshot save``, or a member's ``snap/db``.

The bucket ``key`` holds an ``mvccpb.KeyValue`` for every change since the last compaction. Its key
is the revision (8 bytes), ``_``, the sub-revision (8 bytes), and ``t`` for a tombstone. ``snapshot
save`` appends the SHA-256 of the database.

The file is validated before anything is imported, and is read twice: first to find the location of
each key's latest change, then to read the values.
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
    """The live keys of a snapshot. Raises ImportFormatError if any of them cannot be imported."""

    def __init__(self, file: BinaryIO) -> None:
        self._database = Database(file)
        _check_digest(self._database)
        self._places = _find_last(self._database)

    @property
    def lines_bytes(self) -> int:
        """The approximate total size of the JSON lines."""
        sizes = sum(place % (1 << _SIZE_BITS) for place in self._places)
        return sizes * 4 // 3 + len(_LINE) * len(self._places)

    def lines(self, leased: Leased) -> Iterator[bytes]:
        """Yield one JSON line per key, in creation order."""
        for place in self._places:
            found = _read(self._database, place)
            leased.count += found.lease != 0
            yield _LINE % (_in_base64(found.key), _in_base64(found.value))


def _check_digest(database: Database) -> None:
    """Verify the trailing SHA-256. A file without one has a size that is a multiple of 512."""
    rest = database.size_bytes % 512
    if not rest:
        return
    digest = hashlib.sha256()
    size = database.size_bytes - digest.digest_size
    if rest != digest.digest_size or size < database.end:
        raise Unreadable("the file is truncated within its checksum; copy it again")
    with Progress("checking", size) as progress:
        for at in range(0, size, _BLOCK_BYTES):
            block = database.read(at, min(_BLOCK_BYTES, size - at))
            digest.update(block)
            progress.add(len(block))
    if digest.digest() != database.read(size, digest.digest_size):
        raise Unreadable("the file is corrupt: checksum mismatch; copy it again")


def _find_last(database: Database) -> list[int]:
    """Return the location of each live key's latest change, as ``offset << 32 | size``."""
    last: dict[bytes, int] = {}
    with Progress("reading", database.end) as progress:
        before = b""
        for elements in database.bucket(b"key"):
            for revision, content, at, is_bucket in elements:
                deletes = revision[_REVISION_BYTES:] == b"t"
                if is_bucket or len(revision) != _REVISION_BYTES + deletes or revision <= before:
                    raise damaged(at, "invalid revision")
                before = revision
                key = _key_value(content, at).key
                if deletes:
                    last.pop(key, None)
                else:
                    last[key] = (at << _SIZE_BITS) + len(content)
            progress.add(sum(len(content) for _, content, _, _ in elements))
    for key, place in last.items():
        if len(key) > MAX_KEY_BYTES:
            raise _too_large(key, f"has {len(key)} bytes", MAX_KEY_BYTES)
        if place % (1 << _SIZE_BITS) > MAX_VALUE_BYTES_LIMIT:
            size = len(_read(database, place).value)
            if size > MAX_VALUE_BYTES_LIMIT:
                raise _too_large(key, f"has a value of {size} bytes", MAX_VALUE_BYTES_LIMIT)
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
        raise damaged(at, "invalid key-value record")
    return found


def _too_large(key: bytes, what: str, most: int) -> Unreadable:
    name = printable(key.decode("utf-8", "surrogateescape"), 100)
    return Unreadable(
        f"the key {name} {what}, over the limit of {most}; delete it in etcd and save another snapshot"
    )


def _in_base64(content: bytes) -> bytes:
    return b2a_base64(content, newline=False)
