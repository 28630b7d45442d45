"""Reads a bucket of a bbolt database, the file in which etcd keeps its keys.

====================  =============================================================================
the file              pages of one size, numbered; the first two are metas, and the one with the
                      higher transaction counts
a page                its number, kind, count of elements, and how many more pages it goes on over
a meta page           magic number, version, size of a page, the root bucket, the number behind the
                      last page, the transaction, and FNV-1a (64 bits) of all these
a branch page         for each page below: the place and size of its first key, its number
a leaf page           for each element: whether it is a bucket, the place and sizes of key and value
a bucket              the number of its first page; 0 if that stands right behind, for it is small
====================  =============================================================================

Whatever a damaged file says, no page is read twice, so it ends; and none over ``PAGE_BYTES_MAX``,
so the memory does not.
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
"""With all it goes on over: up to four values that did not fit into one."""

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
"""A key, its value, where that begins in the file, and whether it is a bucket: 0 or 1."""


class _Meta(NamedTuple):
    transaction: int
    page_size: int
    root: int
    pages: int


def is_bbolt(beginning: bytes) -> bool:
    """Whether a file that begins so is, or was, such a database."""
    places = (0, *_PAGE_SIZES)
    return any(beginning.startswith(_MAGIC_BYTES, place + _PAGE.size) for place in places)


class Database:
    """A file, for as long as it is open. Everything here raises Unreadable."""

    def __init__(self, file: BinaryIO) -> None:
        _keep_writers_out(file)
        self._file = file
        self.size_bytes = file.seek(0, os.SEEK_END)
        self._meta = self._newest_meta()
        self.end = self._meta.pages * self._meta.page_size
        if self.end > self.size_bytes:
            raise Unreadable(
                f"the file is cut off: it has {self.size_bytes} of at least {self.end} bytes"
            )

    def read(self, at: int, size: int) -> bytes:
        """Give this part of the file."""
        self._file.seek(at)
        found = self._file.read(size)
        if len(found) < size:
            raise damaged(at, "the file ends in the middle")
        return found

    def bucket(self, name: bytes) -> Iterator[list[Element]]:
        """Give what is in one of the outermost buckets, in the order of keys, a page at a time."""
        seen = bytearray(self._meta.pages)
        for key, value, at, is_bucket in chain.from_iterable(self._leaves(self._meta.root, seen)):
            if key == name and is_bucket:
                if len(value) < _BUCKET.size:
                    raise damaged(at, "a bucket is too short")
                root, _ = _BUCKET.unpack_from(value)
                if root:
                    return self._leaves(root, seen)
                return iter([_elements(value[_BUCKET.size :], at + _BUCKET.size)])
        raise Unreadable(f"it is no database of etcd: there is no bucket {name.decode()}")

    def _newest_meta(self) -> _Meta:
        """Find the two, also where the first one is damaged, which has the size of a page."""
        places = [0, *_PAGE_SIZES]
        metas = [meta for place in places if (meta := self._meta_at(place)) is not None]
        if not metas:
            raise Unreadable(
                "it is damaged: neither of the pages that say where all is makes sense"
            )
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
        """Give the elements of each leaf below a page."""
        page_size = self._meta.page_size
        to_read = [root]
        while to_read:
            number = to_read.pop()
            at = number * page_size
            if not 1 < number < self._meta.pages:
                raise damaged(at, "there is no such page")
            _, kind, count, more = _PAGE.unpack(self.read(at, _PAGE.size))
            following = number + 1 + more
            if following > self._meta.pages or seen.find(1, number, following) >= 0:
                raise damaged(at, "two pages overlap")
            seen[number:following] = b"\1" * (1 + more)
            size = (1 + more) * page_size
            if size > PAGE_BYTES_MAX:
                raise damaged(at, f"a page has {size} bytes, more than etcd takes in a request")
            page = self.read(at, size)
            if kind == _BRANCH:
                to_read += reversed(_children(page, count, at))
            else:
                yield _elements(page, at)


def _keep_writers_out(file: BinaryIO) -> None:
    """Lock it as bbolt does, which writes where others may still read."""
    try:
        fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        raise Unreadable(
            "etcd is running on this file; stop it, or take what etcdctl snapshot save writes"
        ) from None
    except OSError:  # there are no locks here
        return


def damaged(at: int, why: str) -> Unreadable:
    """Say where the file makes no sense."""
    return Unreadable(f"it is damaged at byte {at}: {why}")


def _children(page: bytes, count: int, at: int) -> list[int]:
    end = _PAGE.size + count * _BRANCH_ELEMENT.size
    if not count or end > len(page):
        raise damaged(at, "a branch has no end")
    return [child for _, _, child in _BRANCH_ELEMENT.iter_unpack(page[_PAGE.size : end])]


def _elements(page: bytes, at: int) -> list[Element]:
    """Take a leaf apart. Its elements do not overlap, so they are no larger than the page."""
    if len(page) < _PAGE.size:
        raise damaged(at, "a page is too short")
    _, kind, count, _ = _PAGE.unpack_from(page)
    place = _PAGE.size
    previous_end = place + count * _LEAF_ELEMENT.size
    if kind != _LEAF or previous_end > len(page):
        raise damaged(at, "here should be a leaf")
    elements = []
    for flags, distance, key_size, value_size in _LEAF_ELEMENT.iter_unpack(
        page[place:previous_end]
    ):
        begin = place + distance
        middle = begin + key_size
        end = middle + value_size
        if begin < previous_end or end > len(page):
            raise damaged(at + place, "an element is not where it should be")
        elements.append((page[begin:middle], page[middle:end], at + middle, flags))
        place += _LEAF_ELEMENT.size
        previous_end = end
    return elements


def fnv_1a(content: bytes) -> int:
    """Give the checksum of a meta page."""
    digest = 0xCBF29CE484222325
    for byte in content:
        digest = (digest ^ byte) * 0x100000001B3 % (1 << 64)
    return digest
