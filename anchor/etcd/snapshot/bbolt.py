"""Reads the buckets of a bbolt database, etcd's storage format.

===========  ==================================================================================
file         numbered pages of equal size; the first two are meta pages, and the one with the
             higher transaction ID is current
page header  page ID, type, element count, number of overflow pages
meta page    magic number, version, page size, root bucket, high-water page ID, transaction ID,
             and a 64-bit FNV-1a checksum of these
branch page  per child page: offset and size of its first key, and its page ID
leaf page    per element: a bucket flag, and the offset and sizes of its key and value
bucket       its root page ID, or 0 for an inline bucket, whose page follows directly
===========  ==================================================================================

Even in a corrupt file, no page is read twice and none may exceed ``MAX_PAGE_BYTES``, which bounds
time and memory.
"""

from __future__ import annotations

import fcntl
import os
import struct
from itertools import chain
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import BinaryIO

MAX_PAGE_BYTES = 64 << 20
"""The limit for a page with its overflow pages, which hold up to four large values."""

PAGE = struct.Struct("<QHHI")
META = struct.Struct("<IIIIQQQQQQ")
BRANCH_ELEMENT = struct.Struct("<IIQ")
LEAF_ELEMENT = struct.Struct("<IIII")
BUCKET = struct.Struct("<QQ")
MAGIC = 0xED0CDAED
_MAGIC_BYTES = MAGIC.to_bytes(4, "little")
VERSION = 2
BRANCH, LEAF = 1, 2
_PAGE_SIZES = [1 << bits for bits in range(10, 18)]

HEAD_BYTES = _PAGE_SIZES[-1] + PAGE.size + len(_MAGIC_BYTES)
"""How much of a file ``is_bbolt`` looks at."""

type Element = tuple[bytes, bytes, int, int]
"""Key, value, file offset of the value, and whether it is a bucket (0 or 1)."""


class _Meta(NamedTuple):
    transaction: int
    page_size: int
    root: int
    pages: int


def is_bbolt(head: bytes) -> bool:
    """Return whether the first bytes of a file contain the bbolt magic number in a meta page."""
    offsets = (0, *_PAGE_SIZES)
    return any(head.startswith(_MAGIC_BYTES, position + PAGE.size) for position in offsets)


class Database:
    """An open bbolt file. All methods raise SnapshotError if the file is invalid."""

    def __init__(self, file: BinaryIO) -> None:
        _lock_shared(file)
        self._file = file
        self.size_bytes = file.seek(0, os.SEEK_END)
        self._meta = self._newest_meta()
        self.transaction = self._meta.transaction
        self.end = self._meta.pages * self._meta.page_size
        if self.end > self.size_bytes:
            raise SnapshotError(
                f"the file is truncated: it has {self.size_bytes} of at least {self.end} bytes"
            )

    def read(self, offset: int, size: int) -> bytes:
        """Read ``size`` bytes at ``offset``."""
        self._file.seek(offset)
        data = self._file.read(size)
        if len(data) < size:
            raise corruption_error(offset, "unexpected end of file")
        return data

    def bucket(self, name: bytes) -> Iterator[list[Element]]:
        """Return the elements of a top-level bucket, if any, in key order, one list per page."""
        seen = bytearray(self._meta.pages)
        top_level = chain.from_iterable(self._leaves(self._meta.root, seen))
        for key, value, offset, is_bucket in top_level:
            if key == name and is_bucket:
                if len(value) < BUCKET.size:
                    raise corruption_error(offset, "a bucket is too short")
                root, _ = BUCKET.unpack_from(value)
                if root:
                    return self._leaves(root, seen)
                return iter([_elements(value[BUCKET.size :], offset + BUCKET.size)])
        return iter(())

    def has_bucket(self, name: bytes) -> bool:
        """Return whether this top-level bucket exists."""
        return next(self.bucket(name), None) is not None

    def _newest_meta(self) -> _Meta:
        """Return the newest valid meta page, trying all page sizes in case the first is corrupt."""
        offsets = [0, *_PAGE_SIZES]
        metas = [meta for position in offsets if (meta := self._meta_at(position)) is not None]
        if not metas:
            raise SnapshotError("the file is corrupt: both meta pages are invalid")
        return max(metas)

    def _meta_at(self, position: int) -> _Meta | None:
        self._file.seek(position + PAGE.size)
        data = self._file.read(META.size)
        if len(data) < META.size:
            return None
        magic, version, page_size, _, root, _, _, pages, transaction, checksum = META.unpack(data)
        if (magic, version) != (MAGIC, VERSION) or checksum != fnv_1a(data[:-8]):
            return None
        if position not in {0, page_size} or page_size not in _PAGE_SIZES:
            return None
        return _Meta(transaction, page_size, root, pages)

    def _leaves(self, root: int, seen: bytearray) -> Iterator[list[Element]]:
        """Yield the elements of each leaf page under ``root``."""
        page_size = self._meta.page_size
        pending = [root]
        while pending:
            number = pending.pop()
            offset = number * page_size
            if not 1 < number < self._meta.pages:
                raise corruption_error(offset, "page ID out of range")
            _, kind, count, overflow = PAGE.unpack(self.read(offset, PAGE.size))
            next_page = number + 1 + overflow
            if next_page > self._meta.pages or seen.find(1, number, next_page) >= 0:
                raise corruption_error(offset, "two pages overlap")
            seen[number:next_page] = b"\1" * (1 + overflow)
            size = (1 + overflow) * page_size
            if size > MAX_PAGE_BYTES:
                raise corruption_error(offset, f"a page has {size} bytes, more than etcd can write")
            page = self.read(offset, size)
            if kind == BRANCH:
                pending += reversed(_children(page, count, offset))
            else:
                yield _elements(page, offset)


def _lock_shared(file: BinaryIO) -> None:
    """Take a shared lock as bbolt does, because a writer would modify pages in place."""
    try:
        fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        raise SnapshotError(
            "etcd is using this file; stop etcd, or use a file from etcdctl snapshot save"
        ) from None
    except OSError:  # the file system does not support locks
        return


def _children(page: bytes, count: int, offset: int) -> list[int]:
    end = PAGE.size + count * BRANCH_ELEMENT.size
    if not count or end > len(page):
        raise corruption_error(offset, "invalid element count in a branch page")
    return [child for _, _, child in BRANCH_ELEMENT.iter_unpack(page[PAGE.size : end])]


def _elements(page: bytes, offset: int) -> list[Element]:
    """Parse a leaf page. Overlapping elements are rejected, which bounds their total size."""
    if len(page) < PAGE.size:
        raise corruption_error(offset, "a page is too short")
    _, kind, count, _ = PAGE.unpack_from(page)
    position = PAGE.size
    previous_end = position + count * LEAF_ELEMENT.size
    if kind != LEAF or previous_end > len(page):
        raise corruption_error(offset, "expected a leaf page")
    elements = []
    for flags, key_offset, key_size, value_size in LEAF_ELEMENT.iter_unpack(
        page[position:previous_end]
    ):
        key_start = position + key_offset
        value_start = key_start + key_size
        end = value_start + value_size
        if key_start < previous_end or end > len(page):
            raise corruption_error(offset + position, "invalid element offset")
        key, value = page[key_start:value_start], page[value_start:end]
        elements.append((key, value, offset + value_start, flags))
        position += LEAF_ELEMENT.size
        previous_end = end
    return elements


def fnv_1a(content: bytes) -> int:
    """Return the 64-bit FNV-1a hash, which meta pages use as their checksum."""
    digest = 0xCBF29CE484222325
    for byte in content:
        digest = (digest ^ byte) * 0x100000001B3 % (1 << 64)
    return digest


class SnapshotError(Exception):
    """The snapshot is damaged, or holds data that anchor cannot store. The message is one line."""


def corruption_error(offset: int, reason: str) -> SnapshotError:
    """Return the error for corruption at ``offset``."""
    return SnapshotError(f"the file is corrupt at byte {offset}: {reason}")


def quoted(name: bytes) -> str:
    """Return a key or name for a message: quoted, escaped and at most about 100 bytes of it."""
    return repr(name[:100])[1:] + ("…" if len(name) > 100 else "")
