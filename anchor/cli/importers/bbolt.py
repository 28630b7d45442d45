"""Reads a bucket of a bbolt database, etcd's storage format.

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
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from anchor.cli.importers.json_exports import Unreadable

if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import BinaryIO

PAGE_BYTES_MAX = 64 << 20
"""The limit for a page with its overflow pages, which hold up to four large values."""

_PAGE = struct.Struct("<QHHI")
_META = struct.Struct("<IIIIQQQQQQ")
_BRANCH_ELEMENT = struct.Struct("<IIQ")
_LEAF_ELEMENT = struct.Struct("<IIII")
_BUCKET = struct.Struct("<QQ")
_MAGIC = 0xED0CDAED
_MAGIC_BYTES = _MAGIC.to_bytes(4, "little")
_VERSION = 2
_BRANCH, _LEAF = 1, 2
_PAGE_SIZES = [1 << bits for bits in range(10, 18)]

Element: TypeAlias = tuple[bytes, bytes, int, int]
"""Key, value, file offset of the value, and whether it is a bucket (0 or 1)."""


class _Meta(NamedTuple):
    transaction: int
    page_size: int
    root: int
    pages: int


def is_bbolt(beginning: bytes) -> bool:
    """Return whether the first bytes of a file contain the bbolt magic number in a meta page."""
    places = (0, *_PAGE_SIZES)
    return any(beginning.startswith(_MAGIC_BYTES, place + _PAGE.size) for place in places)


class Database:
    """An open bbolt file. All methods raise ImportFormatError if the file is invalid."""

    def __init__(self, file: BinaryIO) -> None:
        _keep_writers_out(file)
        self._file = file
        self.size_bytes = file.seek(0, os.SEEK_END)
        self._meta = self._newest_meta()
        self.end = self._meta.pages * self._meta.page_size
        if self.end > self.size_bytes:
            raise Unreadable(
                f"the file is truncated: it has {self.size_bytes} of at least {self.end} bytes"
            )

    def read(self, at: int, size: int) -> bytes:
        """Read ``size`` bytes at ``offset``."""
        self._file.seek(at)
        found = self._file.read(size)
        if len(found) < size:
            raise damaged(at, "unexpected end of file")
        return found

    def bucket(self, name: bytes) -> Iterator[list[Element]]:
        """Return the elements of a top-level bucket in key order, one list per page."""
        seen = bytearray(self._meta.pages)
        for key, value, at, is_bucket in chain.from_iterable(self._leaves(self._meta.root, seen)):
            if key == name and is_bucket:
                if len(value) < _BUCKET.size:
                    raise damaged(at, "a bucket is too short")
                root, _ = _BUCKET.unpack_from(value)
                if root:
                    return self._leaves(root, seen)
                return iter([_elements(value[_BUCKET.size :], at + _BUCKET.size)])
        raise Unreadable(f"not an etcd database: the bucket {name.decode()} is missing")

    def _newest_meta(self) -> _Meta:
        """Return the newest valid meta page, trying all page sizes in case the first is corrupt."""
        places = [0, *_PAGE_SIZES]
        metas = [meta for place in places if (meta := self._meta_at(place)) is not None]
        if not metas:
            raise Unreadable("the file is corrupt: both meta pages are invalid")
        return max(metas)

    def _meta_at(self, place: int) -> _Meta | None:
        self._file.seek(place + _PAGE.size)
        found = self._file.read(_META.size)
        if len(found) < _META.size:
            return None
        magic, version, page_size, _, root, _, _, pages, transaction, checksum = _META.unpack(found)
        if (magic, version) != (_MAGIC, _VERSION) or checksum != fnv_1a(found[:-8]):
            return None
        if place not in {0, page_size} or page_size not in _PAGE_SIZES:
            return None
        return _Meta(transaction, page_size, root, pages)

    def _leaves(self, root: int, seen: bytearray) -> Iterator[list[Element]]:
        """Yield the elements of each leaf page under ``root``."""
        page_size = self._meta.page_size
        to_read = [root]
        while to_read:
            number = to_read.pop()
            at = number * page_size
            if not 1 < number < self._meta.pages:
                raise damaged(at, "page ID out of range")
            _, kind, count, more = _PAGE.unpack(self.read(at, _PAGE.size))
            following = number + 1 + more
            if following > self._meta.pages or seen.find(1, number, following) >= 0:
                raise damaged(at, "two pages overlap")
            seen[number:following] = b"\1" * (1 + more)
            size = (1 + more) * page_size
            if size > PAGE_BYTES_MAX:
                raise damaged(at, f"a page has {size} bytes, more than etcd can write")
            page = self.read(at, size)
            if kind == _BRANCH:
                to_read += reversed(_children(page, count, at))
            else:
                yield _elements(page, at)


def _keep_writers_out(file: BinaryIO) -> None:
    """Take a shared lock as bbolt does, because a writer would modify pages in place."""
    try:
        fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        raise Unreadable(
            "etcd is using this file; stop etcd, or import a file from etcdctl snapshot save"
        ) from None
    except OSError:  # the file system does not support locks
        return


def damaged(at: int, why: str) -> Unreadable:
    """Return the error for corruption at ``offset``."""
    return Unreadable(f"the file is corrupt at byte {at}: {why}")


def _children(page: bytes, count: int, at: int) -> list[int]:
    end = _PAGE.size + count * _BRANCH_ELEMENT.size
    if not count or end > len(page):
        raise damaged(at, "invalid element count in a branch page")
    return [child for _, _, child in _BRANCH_ELEMENT.iter_unpack(page[_PAGE.size : end])]


def _elements(page: bytes, at: int) -> list[Element]:
    """Parse a leaf page. Overlapping elements are rejected, which bounds their total size."""
    if len(page) < _PAGE.size:
        raise damaged(at, "a page is too short")
    _, kind, count, _ = _PAGE.unpack_from(page)
    place = _PAGE.size
    previous_end = place + count * _LEAF_ELEMENT.size
    if kind != _LEAF or previous_end > len(page):
        raise damaged(at, "expected a leaf page")
    elements = []
    for flags, distance, key_size, value_size in _LEAF_ELEMENT.iter_unpack(
        page[place:previous_end]
    ):
        begin = place + distance
        middle = begin + key_size
        end = middle + value_size
        if begin < previous_end or end > len(page):
            raise damaged(at + place, "invalid element offset")
        elements.append((page[begin:middle], page[middle:end], at + middle, flags))
        place += _LEAF_ELEMENT.size
        previous_end = end
    return elements


def fnv_1a(content: bytes) -> int:
    """Return the 64-bit FNV-1a hash, which meta pages use as their checksum."""
    digest = 0xCBF29CE484222325
    for byte in content:
        digest = (digest ^ byte) * 0x100000001B3 % (1 << 64)
    return digest
