"""Reads the large records of a state, which are stored as stubs and bodies.

:mod:`anchor.fsm.bodies` has the formats. Bodies sort before all other records, so no iteration runs
into them, and a scan of the keys alone reads no large value. The empty record ``00`` is present
once any record has been split. Snapshots consist of the database's files, so records are split only
once all members can read them. Older records stay as they are until they are written again.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING

from anchor.conventions.protocols import SHARED_VALUES_PROTOCOL
from anchor.fsm.bodies import (
    BODY_PREFIX,
    OLD_STUB_FORMAT,
    STUB_FORMAT,
    body_key,
    decode_stub,
    header_of_stub,
    is_old_body_key,
    old_body_key,
    read_body,
)
from anchor.fsm.encoding.records import KEY_PREFIX, decode_configuration
from anchor.fsm.errors import MalformedStateError
from anchor.raft import Configuration
from anchor.storage import rocks
from anchor.storage.errors import CorruptionError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from pathlib import Path

    from rocksdict import Rdict, ReadOptions

    from anchor.fsm.bodies import Get
    from anchor.fsm.store import Items

type ReadRecord = Callable[[bytes, bytes, Get, Path], bytes]  # like ``whole_record``

AFTER_BODIES = b"\x01"
_FIRST_STUB = bytes((STUB_FORMAT,))


def allows_separation(configuration_record: bytes | None) -> bool:
    """Return whether every member of a state with this configuration can read stubs."""
    if configuration_record is None:
        return False
    try:
        configuration = Configuration.decode(decode_configuration(configuration_record)[1])
    except MalformedStateError, ValueError:
        return False  # The code that loads the state reports this.
    return configuration.protocol_version >= SHARED_VALUES_PROTOCOL


def is_stub(key: bytes, record: bytes) -> bool:
    """Return whether a stored record is a stub of either format."""
    return record >= _FIRST_STUB and key[:1] == KEY_PREFIX


def whole_record(key: bytes, stub: bytes, get: Get, path: Path) -> bytes:
    """Return the record of an encoded stub. Raises CorruptionError if its body is missing."""
    is_old = stub[0] == OLD_STUB_FORMAT
    header = b"" if is_old else header_of_stub(stub)  # An old body has the current header.
    name = old_body_key(key) if is_old else body_key(key, header)
    try:
        return read_body(key, name, header, get)
    except MalformedStateError as error:
        raise CorruptionError(path, str(error)) from None


def with_headers(items: Items) -> Items:
    """Replace each stub with the start of its record, without reading the body."""
    for item in items:
        if item[1] >= _FIRST_STUB and is_stub(*item):
            yield item[0], header_of_stub(item[1])
        else:
            yield item


def with_bodies(items: Items, get: Get, path: Path, read: ReadRecord = whole_record) -> Items:
    """Replace each stub with its whole record. ``get`` must have the bodies of ``items``."""
    for item in items:
        if item[1] >= _FIRST_STUB and item[0][:1] == KEY_PREFIX:  # ``is_stub``, inlined
            yield item[0], read(item[0], item[1], get, path)
        else:
            yield item


class PinnedBodies:
    """The bodies of a state as they are now, which later writes may delete."""

    def __init__(self, family: Rdict, path: Path, options: ReadOptions) -> None:
        self._family = family
        self._path = path
        self._iterator = family.iter(options)

    def get(self, name: bytes) -> bytes | None:
        """Return a body, or None. Raises CorruptionError."""
        if not is_old_body_key(name):
            # A lookup in the current state is cheaper than a seek, which reads every level. If it
            # fails because the state has been closed, the seek succeeds, and otherwise reports why.
            try:
                body: bytes | None = self._family.get(name)
            except Exception:  # noqa: BLE001 - the binding raises nothing narrower
                body = None
            if body is not None:
                return body
        self._iterator.seek(name)
        if self._iterator.key() == name:
            return self._iterator.value()  # type: ignore[no-any-return]
        rocks.check_status(self._iterator, self._path)
        return None


class RecordCache:
    """The large records that were read last. RocksDB's block cache does not hold blob files.

    A key and its stub always stand for the same record, so a write need not invalidate anything.
    """

    def __init__(self, max_bytes: Callable[[], int]) -> None:
        self._max_bytes = max_bytes
        self._size_bytes = 0
        self._records: OrderedDict[bytes, bytes] = OrderedDict()  # the oldest first

    def read(self, key: bytes, stub: bytes, get: Get, path: Path) -> bytes:
        """Return the ``whole_record``, from memory if possible."""
        name = stub + key  # The format of a stub gives its size.
        record = self._records.get(name)
        if record is None:
            record = self._records[name] = whole_record(key, stub, get, path)
            self._size_bytes += len(name) + len(record)
            max_bytes = self._max_bytes()
            while self._size_bytes > max_bytes:
                self._size_bytes -= sum(map(len, self._records.popitem(last=False)))
        return record


LARGE_RECORD_BYTES = 16 << 10
MAX_RECORDS = 1 << 16
"""The index takes about 7 MiB at this size, and ignores further records."""


class LargeRecords:
    """The sizes of large records, by the hash of their stored key.

    A write that replaces or deletes a value may have to read it, for a watcher or for the history,
    so a command of a few bytes can cost megabytes. The write queue asks this index in order to
    split its batches by that cost, without a lookup for each write.

    The index is only an estimate, and the contents of the state never depend on it. Writes keep it
    current. After a restart or a snapshot installation it starts empty, and the scrub fills it.
    """

    def __init__(self) -> None:
        self._sizes: dict[int, int] = {}

    def __len__(self) -> int:
        return len(self._sizes)

    def size_of(self, key: bytes) -> int:
        """Return the size of the record of a client's key, or 0 if it is small or unknown."""
        return self._sizes.get(hash(KEY_PREFIX + key), 0) if self._sizes else 0

    def add(self, stored_key: bytes, record: bytes) -> None:
        """Add the record if it holds a large value. The key may be that of an old body."""
        if is_stub(stored_key, record) and record[0] == STUB_FORMAT:
            record = decode_stub(record)
        stored_key = stored_key.removeprefix(BODY_PREFIX)
        is_large_value = len(record) >= LARGE_RECORD_BYTES and stored_key.startswith(KEY_PREFIX)
        if is_large_value and len(self._sizes) < MAX_RECORDS:
            self._sizes[hash(stored_key)] = len(record)

    def discard(self, stored_keys: Iterable[bytes]) -> None:
        """Remove the records of these keys."""
        if self._sizes:
            for key_hash in self._sizes.keys() & map(hash, stored_keys):
                del self._sizes[key_hash]
