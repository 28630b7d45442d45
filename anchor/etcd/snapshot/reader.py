"""Reads and validates the records of an etcd database."""

from __future__ import annotations

import hashlib
import struct
from itertools import chain
from typing import TYPE_CHECKING, NamedTuple

from google.protobuf.message import DecodeError, Message

from anchor.conventions.text import counted
from anchor.etcd.etcd_pb2 import KeyValue
from anchor.etcd.snapshot.bbolt import Database, SnapshotError, corruption_error, quoted
from anchor.etcd.snapshot.snapshot_pb2 import Lease, Role, User
from anchor.fsm import MAX_TTL_MS
from anchor.settings import MAX_KEY_BYTES, MAX_VALUE_BYTES_LIMIT

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from typing import BinaryIO

    from anchor.etcd.snapshot.bbolt import Element

MAX_REVISION = 1 << 62  # leaves room for new revisions in an int64

_REVISION = struct.Struct(">QcQ")
_BLOCK_BYTES = 1 << 20
_HASH_BYTES = 32


class Change(NamedTuple):
    """A put or a deletion, and the position of its record in the file."""

    revision: int
    is_deletion: bool
    record: KeyValue
    offset: int
    size_bytes: int


class SnapshotReader:
    """An open snapshot or database file. All methods raise SnapshotError. Blocking.

    ``on_read`` receives the size of each read, for a progress indicator.
    """

    def __init__(self, file: BinaryIO, on_read: Callable[[int], None] = lambda _: None) -> None:
        self._database = Database(file)
        self.on_read = on_read
        self.size_bytes = self._database.size_bytes
        # This is etcd's rule: the size of a database is a multiple of 512.
        self.has_hash = self.size_bytes % 512 != 0

    def verify_hash(self) -> None:
        """Verify the trailing SHA-256, if the file has one."""
        if not self.has_hash:
            return
        database, size = self._database, self.size_bytes - _HASH_BYTES
        if size % 512 or size < database.end:
            raise SnapshotError("the file is truncated before the end of its hash; copy it again")
        digest = hashlib.sha256()
        for offset in range(0, size, _BLOCK_BYTES):
            block = database.read(offset, min(_BLOCK_BYTES, size - offset))
            digest.update(block)
            self.on_read(len(block))
        if digest.digest() != database.read(size, _HASH_BYTES):
            raise SnapshotError("the file is corrupt: checksum mismatch; copy it again")

    def changes(self) -> Iterator[Change]:
        """Yield all changes since the last compaction, oldest first."""
        if not self._database.has_bucket(b"key"):
            raise SnapshotError("not an etcd database: the bucket key is missing")
        for name, content, offset, _ in self._elements(b"key"):
            is_deletion = name[_REVISION.size :] == b"t"
            revision = _revision(name[:-1] if is_deletion else name, offset)
            if not content:  # left by etcdutl's --bump-revision, which also sets a compaction
                continue
            record = _parse(KeyValue, content, offset)
            is_valid = is_deletion or (
                0 < record.create_revision <= record.mod_revision == revision and record.version > 0
            )
            if not record.key or not is_valid:
                raise corruption_error(offset, "invalid key-value record")
            self.on_read(len(content))
            yield Change(revision, is_deletion, record, offset, len(content))

    def record_at(self, offset: int, size_bytes: int) -> KeyValue:
        """Read the record of a change again."""
        return _parse(KeyValue, self._database.read(offset, size_bytes), offset)

    def compacted_revision(self) -> int:
        """Return the revision of the last compaction, or 0. It can exceed that of every change."""
        revisions = [
            _revision(content, offset)
            for name, content, offset, _ in self._elements(b"meta")
            if name in {b"scheduledCompactRev", b"finishedCompactRev"}
        ]
        return max(revisions, default=0)

    def leases(self) -> Iterator[Lease]:
        """Yield all leases."""
        for name, content, offset, _ in self._elements(b"lease"):
            lease = _parse(Lease, content, offset)
            has_valid_id = lease.id != 0 and name == lease.id.to_bytes(8, "big", signed=True)
            if not has_valid_id or not 0 < lease.ttl <= MAX_TTL_MS // 1000:
                raise corruption_error(offset, "invalid lease record")
            yield lease

    def is_auth_enabled(self) -> bool:
        """Return whether etcd required authentication."""
        return any(each[:2] == (b"authEnabled", b"\1") for each in self._elements(b"auth"))

    def users(self) -> Iterator[User]:
        """Yield all users."""
        for name, content, offset, _ in self._elements(b"authUsers"):
            user = _parse(User, content, offset)
            if user.name != name:
                raise corruption_error(offset, "invalid user record")
            yield user

    def roles(self) -> Iterator[Role]:
        """Yield all roles."""
        for name, content, offset, _ in self._elements(b"authRoles"):
            role = _parse(Role, content, offset)
            if role.name != name:
                raise corruption_error(offset, "invalid role record")
            yield role

    def _elements(self, bucket: bytes) -> Iterator[Element]:
        """Yield the elements of a bucket, if it exists, and check their order."""
        previous = b""
        for element in chain.from_iterable(self._database.bucket(bucket)):
            name, _, offset, is_bucket = element
            if is_bucket or name <= previous:
                raise corruption_error(offset, f"invalid element in the bucket {bucket.decode()}")
            previous = name
            yield element


class OversizedKeys:
    """Finds live keys that no node could store. Replaced and deleted values are harmless."""

    def __init__(self) -> None:
        # By the key's hash. Each entry stands for more than 4 KiB of the file.
        self._problems: dict[bytes, str] = {}

    def add(self, change: Change) -> None:
        """Take the next change into account."""
        if change.size_bytes <= MAX_KEY_BYTES and not self._problems:
            return
        key, value_bytes = change.record.key, len(change.record.value)
        digest = hashlib.sha256(key).digest()
        self._problems.pop(digest, None)
        if change.is_deletion:
            return
        if len(key) > MAX_KEY_BYTES:
            problem = f"has {len(key)} bytes, over the limit of {MAX_KEY_BYTES}"
        elif value_bytes > MAX_VALUE_BYTES_LIMIT:
            limit = MAX_VALUE_BYTES_LIMIT
            problem = f"has a value of {value_bytes} bytes, over the limit of {limit}"
        else:
            return
        self._problems[digest] = f"the key {quoted(key)} {problem}"

    def check(self) -> None:
        """Raise SnapshotError if a key is oversized after the last change."""
        if self._problems:
            first, *others = self._problems.values()
            count = counted(len(others), "more key is", "more keys are")
            more = f" ({count} too large)" if others else ""
            raise SnapshotError(f"{first}; delete it in etcd and save again{more}")


def _revision(content: bytes, offset: int) -> int:
    if len(content) == _REVISION.size:
        revision, separator, _ = _REVISION.unpack(content)
        if separator == b"_" and revision < MAX_REVISION:
            return int(revision)
    raise corruption_error(offset, "invalid revision")


def _parse[Record: Message](kind: type[Record], content: bytes, offset: int) -> Record:
    try:
        return kind.FromString(content)
    except DecodeError:
        raise corruption_error(offset, f"invalid {kind.__name__} record") from None
