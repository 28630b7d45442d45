"""The backup file format: the whole state at one entry, with checksums throughout.

A backup holds the state machine's records rather than RocksDB's files. It therefore does not depend
on the storage engine or its version, and a node can stream it while it keeps writing. Each record
carries its own format, as in the state (:mod:`anchor.fsm`).

======================  ========================================================================
preamble                8 bytes ``89 "anchor" 0a``, 2 bytes backup format
part ``H``, once        JSON header, see :class:`BackupHeader`
part ``R``, any number  records in key order, each: key length, record length (4 bytes each),
                        key, record
part ``E``, once        number of records (8 bytes), SHA-256 of everything before this part
======================  ========================================================================

A part consists of its letter, its content length (4 bytes), its content, and the CRC-32 of the file
up to that point (4 bytes). All integers are big-endian. Nothing follows part ``E``. A changed byte,
a missing, duplicated or moved part, and truncation are all detected, usually at the affected part.
"""

from __future__ import annotations

import json
import struct
import zlib
from dataclasses import dataclass
from hashlib import sha256
from typing import TYPE_CHECKING

from anchor.conventions.text import counted
from anchor.fsm import ACCESS_PREFIX
from anchor.raft import Configuration
from anchor.storage.errors import StorageError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

BACKUP_FORMAT = 1
MAGIC = b"\x89anchor\n"
PREAMBLE = struct.Struct(">8sH")
PART_HEAD = struct.Struct(">cI")
PART_CHECKSUM = struct.Struct(">I")
RECORD_HEAD = struct.Struct(">II")
END = struct.Struct(">Q32s")

HEADER_PART, RECORDS_PART, END_PART = b"H", b"R", b"E"
PART_BYTES = 64 << 10  # a part ends at this size, which is about 1 ms of work
# A record has at most 4 MiB, but a single node up to 0.7.0 stored whatever fitted its write queue.
MAX_PART_BYTES = 96 << 20
MAX_READ_BYTES = 8 << 20  # A damaged length must not allocate more than the file has.


class BackupError(StorageError):
    """The file is not a backup, or is truncated or corrupt. The message is one line."""


@dataclass(frozen=True, slots=True)
class BackupHeader:
    """The origin and position of a backup.

    ``created`` is an RFC 3339 time in UTC. ``digest`` is the state machine's, in hexadecimal.
    ``compacted`` is the compaction revision of the original state, which a replay of later entries
    needs. It and ``revision`` are None in the backups of earlier releases.
    ``requires_tls`` is whether the node's directory had the marker of
    :mod:`anchor.security.tls_marker`, or None up to release 0.11.0.
    """

    cluster_id: str
    node_id: str
    last_included_index: int
    last_included_term: int
    configuration: Configuration
    configuration_index: int
    digest: str
    created: str
    version: str
    revision: int | None = None
    compacted: int | None = None
    requires_tls: bool | None = None

    def encode(self) -> bytes:
        """Return the content of part ``H``."""
        fields = {
            "cluster_id": self.cluster_id,
            "node_id": self.node_id,
            "last_included_index": self.last_included_index,
            "last_included_term": self.last_included_term,
            "configuration": self.configuration.encode().decode(),
            "configuration_index": self.configuration_index,
            "digest": self.digest,
            "created": self.created,
            "version": self.version,
        }
        if self.revision is not None:
            fields |= {"revision": self.revision, "compacted": self.compacted}
        if self.requires_tls is not None:
            fields["requires_tls"] = self.requires_tls
        return json.dumps(fields, sort_keys=True).encode()

    @classmethod
    def decode(cls, content: bytes) -> BackupHeader:
        """Parse the content of part ``H``. Raises ValueError."""
        try:
            fields = json.loads(content)
            header = cls(
                str(fields["cluster_id"]),
                str(fields["node_id"]),
                int(fields["last_included_index"]),
                int(fields["last_included_term"]),
                Configuration.decode(fields["configuration"].encode()),
                int(fields["configuration_index"]),
                str(fields["digest"]),
                str(fields["created"]),
                str(fields["version"]),
                _optional_number(fields.get("revision")),
                _optional_number(fields.get("compacted")),
                bool(fields["requires_tls"]) if "requires_tls" in fields else None,
            )
        except (AttributeError, KeyError, OverflowError, RecursionError, TypeError) as error:
            raise ValueError(f"not a header: {error!r}") from None
        if not 0 <= header.configuration_index <= header.last_included_index:
            raise ValueError("a state older than its configuration")
        return header


def _optional_number(field: int | None) -> int | None:
    return None if field is None else int(field)


def encode_backup(
    header: BackupHeader, records: Iterable[tuple[bytes, bytes]], part_bytes: int = PART_BYTES
) -> Iterator[bytes]:
    """Yield a backup, one part per chunk. ``records`` must be in key order."""
    framing = _Framing()
    yield framing.preamble() + framing.part(HEADER_PART, header.encode())
    content: list[bytes] = []
    size = count = 0
    for key, record in records:
        content += (RECORD_HEAD.pack(len(key), len(record)), key, record)
        size += RECORD_HEAD.size + len(key) + len(record)
        count += 1
        if size >= part_bytes:
            yield framing.part(RECORDS_PART, b"".join(content))
            content.clear()
            size = 0
    if content:
        yield framing.part(RECORDS_PART, b"".join(content))
    yield framing.part(END_PART, END.pack(count, framing.digest.digest()))


class _Framing:
    """Frames parts and keeps the running checksums."""

    def __init__(self) -> None:
        self.digest = sha256()
        self._crc = 0

    def preamble(self) -> bytes:
        return self._written(PREAMBLE.pack(MAGIC, BACKUP_FORMAT))

    def part(self, kind: bytes, content: bytes) -> bytes:
        chunk = self._written(PART_HEAD.pack(kind, len(content)) + content)
        return chunk + self._written(PART_CHECKSUM.pack(self._crc))

    def _written(self, chunk: bytes) -> bytes:
        self._crc = zlib.crc32(chunk, self._crc)
        self.digest.update(chunk)
        return chunk


_NOT_A_BACKUP = "is not an anchor backup or an etcd snapshot"
_BAD_CHECKSUM = "is damaged: checksum mismatch near byte {}"


class BackupReader:
    """Reads a backup through ``read(size)``, which returns no bytes at the end. Blocking.

    ``header`` is available at once. Do not rely on the data until ``batches`` is exhausted, because
    only then is the end verified. Errors are :class:`BackupError`, prefixed with ``name``.
    """

    def __init__(self, read: Callable[[int], bytes], name: object) -> None:
        self._read_some = read
        self.name = name
        self._crc = 0
        self._digest = sha256()
        self.bytes_read = 0
        self.record_count = 0
        self.has_users = False  # or their tokens, or roles
        self._read_preamble()
        kind, content = self._part()
        if kind != HEADER_PART:
            raise self._error("is damaged: it does not begin with a header")
        try:
            self.header = BackupHeader.decode(content)
        except ValueError as error:
            raise self._error(f"is not a backup that this version can read: {error}") from None

    def batches(self) -> Iterator[list[tuple[bytes, bytes]]]:
        """Yield all keys of the state with their records, in order and in batches."""
        last_key = b""
        while True:
            digest_before = self._digest.digest()
            kind, content = self._part()
            if kind == END_PART:
                self._check_end(content, digest_before)
                return
            if kind != RECORDS_PART:
                raise self._error(f"has a part of unknown kind {kind!r}")
            batch = self._records(content)
            for key, _ in batch:
                if key <= last_key:
                    raise self._error("has records that are out of order")
                last_key = key
            self.record_count += len(batch)
            if batch and batch[0][0].startswith(ACCESS_PREFIX):  # these keys sort first
                self.has_users = True
            yield batch

    def verify(self) -> None:
        """Read the whole backup, to verify it."""
        for _ in self.batches():
            pass

    def _read_preamble(self) -> None:
        preamble = self._read(PREAMBLE.size, eof_message=_NOT_A_BACKUP)
        magic, format_version = PREAMBLE.unpack(preamble)
        if magic != MAGIC:
            raise self._error(_NOT_A_BACKUP)
        if format_version != BACKUP_FORMAT:
            raise self._error(
                f"is a backup of format {format_version}, this version of anchor supports "
                f"{BACKUP_FORMAT}; use the version that made it, or a newer one"
            )

    def _part(self) -> tuple[bytes, bytes]:
        start = self.bytes_read
        kind, length = PART_HEAD.unpack(self._read(PART_HEAD.size))
        if length > MAX_PART_BYTES:
            raise self._error(_BAD_CHECKSUM.format(start))
        content = self._read(length)
        expected = self._crc
        (actual,) = PART_CHECKSUM.unpack(self._read(PART_CHECKSUM.size))
        if actual != expected:
            raise self._error(_BAD_CHECKSUM.format(start))
        return kind, content

    def _check_end(self, content: bytes, digest_before: bytes) -> None:
        if len(content) != END.size:
            raise self._error(_BAD_CHECKSUM.format(self.bytes_read))
        count, digest = END.unpack(content)
        if (count, digest) != (self.record_count, digest_before):
            raise self._error("is damaged: the record count or hash does not match")
        if self._read_some(1):
            raise self._error("is damaged: data follows its end")

    def _records(self, content: bytes) -> list[tuple[bytes, bytes]]:
        records: list[tuple[bytes, bytes]] = []
        position, end = 0, len(content)
        try:
            while position < end:
                key_bytes, record_bytes = RECORD_HEAD.unpack_from(content, position)
                key_at = position + RECORD_HEAD.size
                record_at = key_at + key_bytes
                position = record_at + record_bytes
                records.append((content[key_at:record_at], content[record_at:position]))
        except struct.error:
            position = -1
        if position != end:
            raise self._error("has a part that is not a list of records")
        return records

    def _read(self, size: int, eof_message: str = "") -> bytes:
        """Read exactly ``size`` bytes."""
        chunks: list[bytes] = []
        remaining = size
        while remaining:
            chunk = self._read_some(min(remaining, MAX_READ_BYTES))
            if not chunk:
                length = counted(self.bytes_read, "byte")
                raise self._error(eof_message or f"is truncated after {length}")
            chunks.append(chunk)
            remaining -= len(chunk)
            self.bytes_read += len(chunk)
        content = b"".join(chunks)
        self._crc = zlib.crc32(content, self._crc)
        self._digest.update(content)
        return content

    def _error(self, detail: str) -> BackupError:
        return BackupError(f"{self.name}: {detail}")
