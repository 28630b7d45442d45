"""The part of anchor's state that etcd has no place for, in two extra buckets of a snapshot.

Tokens, password hashes, TTLs, session owners and ETags would be lost in etcd's buckets. A snapshot
that anchor writes therefore also has the header and all records of an anchor backup, except for the
values, which are in etcd's ``key`` bucket. Together they yield that backup again.

etcd ignores the extra buckets, but keeps them and includes them in its own snapshots. They are then
outdated, so they count only in a file that bbolt has never committed to.
"""

from __future__ import annotations

from array import array
from itertools import chain
from typing import TYPE_CHECKING

from google.protobuf.message import DecodeError

from anchor.backup.file_format import BackupHeader, encode_backup
from anchor.etcd.etcd_pb2 import KeyValue
from anchor.etcd.snapshot.bbolt import corruption_error
from anchor.etcd.snapshot.bbolt_writer import UNMODIFIED_TRANSACTION
from anchor.fsm import KEY_PREFIX, records_without_history
from anchor.fsm.encoding.records import header_bytes

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.etcd.snapshot.bbolt import Database
    from anchor.etcd.snapshot.bbolt_writer import Buckets
    from anchor.fsm.mvcc.revocations import ReadableStore

_HEADER_BUCKET, _STATE_BUCKET = b"anchorHeader", b"anchorState"
_REVISION_BYTES = 17
_MIN_KEY_BYTES = 32  # that a key takes in the file


def buckets(header: BackupHeader, state: ReadableStore) -> Buckets:
    """Return the extra buckets for a state."""
    records = (
        (key, record[: header_bytes(record)] if key.startswith(KEY_PREFIX) else record)
        for key, record in records_without_history(state)
    )
    return {_HEADER_BUCKET: [(b"header", header.encode())], _STATE_BUCKET: records}


def open_backup(database: Database) -> Callable[[int], bytes] | None:
    """Return a ``read(size)`` function for the anchor backup in a snapshot, or None if it has none.

    A file that etcd has written to counts as having none. The caller must verify the snapshot's
    checksum before reading. Both functions raise SnapshotError.
    """
    if database.transaction != UNMODIFIED_TRANSACTION or not database.has_bucket(_HEADER_BUCKET):
        return None
    elements = chain.from_iterable(database.bucket(_HEADER_BUCKET))
    _, content, offset, _ = next(elements, (b"", b"", 0, 0))
    try:
        header = BackupHeader.decode(content)
    except ValueError as error:
        raise corruption_error(offset, f"invalid backup header: {error}") from None
    chunks = encode_backup(header, _records(database))
    rest = memoryview(b"")

    def read(size: int) -> bytes:
        nonlocal rest
        rest = rest or memoryview(next(chunks, b""))
        data, rest = bytes(rest[:size]), rest[size:]
        return data

    return read


def _records(database: Database) -> Iterator[tuple[bytes, bytes]]:
    locations = _value_locations(database)
    for key, record, offset, _ in chain.from_iterable(database.bucket(_STATE_BUCKET)):
        if not key.startswith(KEY_PREFIX):
            yield key, record
            continue
        try:
            message = KeyValue.FromString(database.read(*next(locations, (0, 0))))
        except DecodeError:
            message = KeyValue()
        if KEY_PREFIX + message.key != key:
            raise corruption_error(offset, "the value of a key is missing")
        yield key, record + message.value


def _value_locations(database: Database) -> Iterator[tuple[int, int]]:
    """Return the offset and size of each key's ``KeyValue``, in key order."""
    offsets, sizes = array("Q"), array("I")
    for revision, content, offset, _ in chain.from_iterable(database.bucket(b"key")):
        if len(revision) == _REVISION_BYTES:  # not a tombstone
            position = int.from_bytes(revision[-8:])
            if position > database.size_bytes // _MIN_KEY_BYTES:
                raise corruption_error(offset, "invalid revision")
            for column in (offsets, sizes):
                column.frombytes(bytes(column.itemsize * max(0, position + 1 - len(column))))
            offsets[position], sizes[position] = offset, len(content)
    return zip(offsets, sizes, strict=True)
