"""Reads a backup file and verifies its checksums."""

from __future__ import annotations

import struct
import zlib
from hashlib import sha256
from typing import TYPE_CHECKING

from anchor.fsm import ACCESS_PREFIX
from anchor.storage.backup.file_format import (
    BACKUP_FORMAT,
    END,
    END_PART,
    HEADER_PART,
    MAGIC,
    MAX_PART_BYTES,
    PART_CHECKSUM,
    PART_HEAD,
    PREAMBLE,
    RECORD_HEAD,
    RECORDS_PART,
    BackupError,
    BackupHeader,
)
from anchor.system.plurals import counted

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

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
            chunk = self._read_some(remaining)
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
