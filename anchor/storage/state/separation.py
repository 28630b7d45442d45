"""Stores large records apart from their keys, so that a scan of the keys does not read them.

RocksDB reads and decompresses whole blocks, and cannot read a part of a record. Counts and
``keys_only`` ranges would therefore cost as much as the values that they omit. A large record is
instead stored as two:

==================  =====================================================================
``k`` + key         a stub: ``ff`` and the start of the record, which includes its header
``00 6b`` + key     the body: the whole record
``00``              empty; present once any record has been separated
==================  =====================================================================

Bodies sort before all other records, so no iteration runs into them. The split is local to the
database: its readers, and therefore digests and backups, see whole records. Snapshots consist of
the database's files, so records are separated only from protocol 5 on. Older records stay whole
until they are written again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm.encoding.records import KEY_PREFIX, MAX_HEADER_BYTES, decode_configuration
from anchor.fsm.errors import MalformedStateError
from anchor.raft import Configuration
from anchor.storage import rocks
from anchor.storage.errors import CorruptionError

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from rocksdict import RdictIter

    from anchor.fsm.store import Items

MIN_SEPARATED_BYTES = 8 << 10
"""A smaller record costs about as much to read as a second record costs to write."""

MAX_STEPPED_KEYS = 16
"""After this many keys with small records, the next body is found with a seek.

Each of them may have had a body, and one step reads all deleted bodies while it holds the GIL.
"""

FIRST_PROTOCOL = 5
BODY_PREFIX = b"\x00"
AFTER_BODIES = b"\x01"
STUB_MARK = b"\xff"  # No record has this format.


def allows_separation(configuration_record: bytes | None) -> bool:
    """Return whether every member of a state with this configuration can read stubs."""
    if configuration_record is None:
        return False
    try:
        configuration = Configuration.decode(decode_configuration(configuration_record)[1])
    except (MalformedStateError, ValueError):
        return False  # The code that loads the state reports this.
    return configuration.protocol_version >= FIRST_PROTOCOL


def stub_of(record: bytes) -> bytes:
    """Return the stub that stands for a record."""
    return STUB_MARK + record[:MAX_HEADER_BYTES]


def is_stub(key: bytes, record: bytes | None) -> bool:
    """Return whether a stored record is a stub."""
    return record is not None and record[:1] == STUB_MARK and key[:1] == KEY_PREFIX


def missing_body(path: Path, key: bytes) -> CorruptionError:
    """Return the error for a stub without a body."""
    return CorruptionError(path, f"the value of the key {key[1:][:100]!r} is missing")


def with_headers(items: Items) -> Items:
    """Replace each stub with the start of its record, without reading the body."""
    for item in items:
        yield (item[0], item[1][1:]) if item[1][:1] == STUB_MARK and is_stub(*item) else item


def with_bodies(items: Items, bodies: RdictIter, path: Path) -> Items:
    """Replace each stub with its body. ``bodies`` must see the same state as ``items``."""
    passed = MAX_STEPPED_KEYS  # the keys without a stub since the last body
    for item in items:
        if item[1][:1] != STUB_MARK or not is_stub(*item):
            passed += 1
            yield item
            continue
        body_key = BODY_PREFIX + item[0]
        is_near, passed = passed < MAX_STEPPED_KEYS, 0
        if is_near:  # A seek loads a block from every level, and a step only one.
            bodies.next()
        if not is_near or bodies.key() != body_key:
            bodies.seek(body_key)
            if bodies.key() != body_key:
                rocks.check_status(bodies, path)
                raise missing_body(path, item[0])
        yield item[0], bodies.value()


# --------------------------------------------------------------------- large records
# An in-memory index of the sizes of large values.
#
# A write that replaces or deletes a value copies that value into the history, so a command of a few
# bytes can cost megabytes. The write queue asks this index in order to split its batches by that
# cost, because reading the value would be as expensive as the write itself.
#
# The index is only an estimate, and the contents of the state never depend on it. Writes keep it
# current. After a restart or a snapshot installation it starts empty, and the scrub fills it.

LARGE_RECORD_BYTES = 16 << 10
MAX_RECORDS = 1 << 16
"""The index takes about 7 MiB at this size, and ignores further records."""


class LargeRecords:
    """The sizes of large records, by the hash of their stored key."""

    def __init__(self) -> None:
        self._sizes: dict[int, int] = {}

    def __len__(self) -> int:
        return len(self._sizes)

    def size_of(self, key: bytes) -> int:
        """Return the size of the record of a client's key, or 0 if it is small or unknown."""
        return self._sizes.get(hash(KEY_PREFIX + key), 0) if self._sizes else 0

    def add(self, stored_key: bytes, record: bytes) -> None:
        """Add the record if it holds a large value. The key may be that of a separated body."""
        stored_key = stored_key.removeprefix(BODY_PREFIX)
        is_large_value = len(record) >= LARGE_RECORD_BYTES and stored_key.startswith(KEY_PREFIX)
        if is_large_value and len(self._sizes) < MAX_RECORDS:
            self._sizes[hash(stored_key)] = len(record)

    def discard(self, stored_keys: Iterable[bytes]) -> None:
        """Remove the records of these keys."""
        if self._sizes:
            for key_hash in self._sizes.keys() & map(hash, stored_keys):
                del self._sizes[key_hash]
