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
from anchor.cli.importers.bbolt import Database, corruption_error
from anchor.cli.importers.json_exports import ImportFormatError
from anchor.cli.progress import Progress
from anchor.etcd.etcd_pb2 import KeyValue
from anchor.settings import MAX_KEY_BYTES, MAX_VALUE_BYTES_LIMIT

if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import BinaryIO

    from anchor.cli.importers.json_exports import LeaseCounter

_REVISION_BYTES = 17
_BLOCK_BYTES = 1 << 20
_SIZE_BITS = 32
_LINE = b'{"key":"%b","value":"%b","key_encoding":"base64","encoding":"base64"}\n'


class Snapshot:
    """The live keys of a snapshot. Raises ImportFormatError if any of them cannot be imported."""

    def __init__(self, file: BinaryIO) -> None:
        self._database = Database(file)
        _check_digest(self._database)
        self._locations = _find_latest(self._database)

    @property
    def total_bytes(self) -> int:
        """The approximate total size of the JSON lines."""
        sizes = sum(location % (1 << _SIZE_BITS) for location in self._locations)
        return sizes * 4 // 3 + len(_LINE) * len(self._locations)

    def lines(self, leased: LeaseCounter) -> Iterator[bytes]:
        """Yield one JSON line per key, in creation order."""
        for location in self._locations:
            record = _read(self._database, location)
            leased.count += record.lease != 0
            yield _LINE % (_base64(record.key), _base64(record.value))


def _check_digest(database: Database) -> None:
    """Verify the trailing SHA-256. A file without one has a size that is a multiple of 512."""
    rest = database.size_bytes % 512
    if not rest:
        return
    digest = hashlib.sha256()
    size = database.size_bytes - digest.digest_size
    if rest != digest.digest_size or size < database.end:
        raise ImportFormatError("the file is truncated within its checksum; copy it again")
    with Progress("checking", size) as progress:
        for offset in range(0, size, _BLOCK_BYTES):
            block = database.read(offset, min(_BLOCK_BYTES, size - offset))
            digest.update(block)
            progress.add(len(block))
    if digest.digest() != database.read(size, digest.digest_size):
        raise ImportFormatError("the file is corrupt: checksum mismatch; copy it again")


def _find_latest(database: Database) -> list[int]:
    """Return the location of each live key's latest change, as ``offset << 32 | size``."""
    latest: dict[bytes, int] = {}
    with Progress("reading", database.end) as progress:
        previous_revision = b""
        for elements in database.bucket(b"key"):
            for revision, content, offset, is_bucket in elements:
                is_tombstone = revision[_REVISION_BYTES:] == b"t"
                has_valid_size = len(revision) == _REVISION_BYTES + is_tombstone
                if is_bucket or not has_valid_size or revision <= previous_revision:
                    raise corruption_error(offset, "invalid revision")
                previous_revision = revision
                key = _parse_record(content, offset).key
                if is_tombstone:
                    latest.pop(key, None)
                else:
                    latest[key] = (offset << _SIZE_BITS) + len(content)
            progress.add(sum(len(content) for _, content, _, _ in elements))
    for key, location in latest.items():
        if len(key) > MAX_KEY_BYTES:
            raise _too_large(key, f"has {len(key)} bytes", MAX_KEY_BYTES)
        if location % (1 << _SIZE_BITS) > MAX_VALUE_BYTES_LIMIT:
            size = len(_read(database, location).value)
            if size > MAX_VALUE_BYTES_LIMIT:
                raise _too_large(key, f"has a value of {size} bytes", MAX_VALUE_BYTES_LIMIT)
    return list(latest.values())


def _read(database: Database, location: int) -> KeyValue:
    offset, size = divmod(location, 1 << _SIZE_BITS)
    return _parse_record(database.read(offset, size), offset)


def _parse_record(content: bytes, offset: int) -> KeyValue:
    try:
        record = KeyValue.FromString(content)
    except DecodeError:
        record = KeyValue()
    if not record.key:
        raise corruption_error(offset, "invalid key-value record")
    return record


def _too_large(key: bytes, description: str, limit: int) -> ImportFormatError:
    name = printable(key.decode("utf-8", "surrogateescape"), 100)
    return ImportFormatError(
        f"the key {name} {description}, over the limit of {limit}; delete it in etcd and save again"
    )


def _base64(content: bytes) -> bytes:
    return b2a_base64(content, newline=False)
