"""Writes a bbolt database as a stream, without holding it in memory or in a file.

``bbolt.py`` describes the format. The meta pages come first but name the root page and the file's
size, so the content is traversed twice: :func:`plan` needs only the sizes of the values, and
:func:`encode` the values themselves. Both build the same B+ trees from the bottom up, with each
page following its children and the root page last.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.etcd.snapshot.bbolt import (
    BRANCH,
    BRANCH_ELEMENT,
    BUCKET,
    LEAF,
    LEAF_ELEMENT,
    MAGIC,
    META,
    PAGE,
    VERSION,
    fnv_1a,
)

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator, Mapping, Sized

PAGE_BYTES = 4096
NODE_BYTES = 32 << 10
"""A node is filled to this size, with overflow pages, so that little of it is padding."""

UNMODIFIED_TRANSACTION = 1
"""The transaction ID of a written file. Any commit by bbolt raises it."""

_META_PAGE, _FREELIST_PAGE = 4, 0x10  # page types
_FREELIST_ID, _FIRST_NODE_ID = 2, 3
_IS_BUCKET = 1
_MIN_CHILDREN = 2  # bbolt asserts this of every branch when it rebalances

type Buckets = Mapping[bytes, Iterable[tuple[bytes, bytes]]]
"""The items of each bucket, in key order."""


class Layout(NamedTuple):
    """The ID of a database's root page, and its number of pages."""

    root: int
    pages: int

    @property
    def size_bytes(self) -> int:
        return self.pages * PAGE_BYTES


class _Node(NamedTuple):
    page: int
    page_count: int
    kind: int
    elements: list[tuple[bytes, Any]]  # a key with its value, or with the page ID of a child
    flags: int  # of each element of a leaf


def plan(buckets: Mapping[bytes, Iterable[tuple[bytes, Sized]]]) -> Layout:
    """Return the layout of a database. Any object of the right length may stand for a value."""
    layout = Layout(0, 0)
    for node in _Trees().database(buckets):
        layout = Layout(node.page, node.page + node.page_count)
    return layout


def encode(buckets: Buckets, layout: Layout) -> Iterator[bytes]:
    """Yield the file, one node at a time. ``layout`` is the result of ``plan`` for this content."""
    for transaction in (0, UNMODIFIED_TRANSACTION):
        fields = MAGIC, VERSION, PAGE_BYTES, 0, layout.root, 0, _FREELIST_ID, layout.pages
        meta = META.pack(*fields, transaction, 0)[:-8]
        head = PAGE.pack(transaction, _META_PAGE, 0, 0)
        yield (head + meta + struct.pack("<Q", fnv_1a(meta))).ljust(PAGE_BYTES, b"\0")
    yield PAGE.pack(_FREELIST_ID, _FREELIST_PAGE, 0, 0).ljust(PAGE_BYTES, b"\0")
    written = Layout(0, 0)
    for node in _Trees().database(buckets):
        written = Layout(node.page, node.page + node.page_count)
        yield _encode_node(node)
    if written != layout:
        raise RuntimeError(f"a database that was planned as {layout} was written as {written}")


class _Trees:
    """Divides items into nodes, and numbers their pages."""

    def __init__(self) -> None:
        self._next_page = _FIRST_NODE_ID

    def database(self, buckets: Mapping[bytes, Iterable[tuple[bytes, Sized]]]) -> Iterator[_Node]:
        roots = []
        for name in sorted(buckets):
            root = yield from self._tree(buckets[name], 0)
            roots.append((name, BUCKET.pack(root, 0)))
        yield from self._tree(roots, _IS_BUCKET)

    def _tree(
        self, items: Iterable[tuple[bytes, Sized]], flags: int
    ) -> Generator[_Node, None, int]:
        """Yield the nodes of one bucket, and return the ID of its root page."""
        levels: list[_Branch] = []  # the unfinished branch of each level, from the bottom
        for leaf, size in _leaves(items):
            yield from self._link(self._node(LEAF, leaf, size, flags), levels, 0)
        depth = 0
        while len(levels[depth].children) > 1:
            yield from self._link(self._node(BRANCH, *levels[depth].take(0), 0), levels, depth + 1)
            depth += 1
        return levels[depth].children[0][1]

    def _link(self, node: _Node, levels: list[_Branch], depth: int) -> Iterator[_Node]:
        """Yield a node and add it to its parent. Yield the parent too if that is full."""
        yield node
        if depth == len(levels):
            levels.append(_Branch())
        parent = levels[depth]
        parent.add(node.elements[0][0] if node.elements else b"", node.page)
        if parent.size_bytes > NODE_BYTES and len(parent.children) >= 2 * _MIN_CHILDREN:
            full = self._node(BRANCH, *parent.take(keep=_MIN_CHILDREN), 0)
            yield from self._link(full, levels, depth + 1)

    def _node(self, kind: int, elements: list[tuple[bytes, Any]], size: int, flags: int) -> _Node:
        node = _Node(self._next_page, -(-size // PAGE_BYTES), kind, elements, flags)
        self._next_page += node.page_count
        return node


class _Branch:
    """The children that have no parent page yet, each as its first key and page ID."""

    def __init__(self) -> None:
        self.children: list[tuple[bytes, int]] = []
        self.size_bytes = PAGE.size

    def add(self, key: bytes, page: int) -> None:
        self.children.append((key, page))
        self.size_bytes += BRANCH_ELEMENT.size + len(key)

    def take(self, keep: int) -> tuple[list[tuple[bytes, int]], int]:
        """Remove all but the last ``keep`` children; return them and the size of their page."""
        end = len(self.children) - keep
        taken, self.children = self.children[:end], self.children[end:]
        kept_bytes = sum(BRANCH_ELEMENT.size + len(key) for key, _ in self.children)
        size, self.size_bytes = self.size_bytes - kept_bytes, PAGE.size + kept_bytes
        return taken, size


def _leaves(
    items: Iterable[tuple[bytes, Sized]],
) -> Iterator[tuple[list[tuple[bytes, Sized]], int]]:
    """Yield the items and size of each leaf. An empty bucket has one empty leaf."""
    leaf: list[tuple[bytes, Sized]] = []
    size = PAGE.size
    for item in items:
        item_bytes = LEAF_ELEMENT.size + len(item[0]) + len(item[1])
        if leaf and size + item_bytes > NODE_BYTES:
            yield leaf, size
            leaf, size = [], PAGE.size
        leaf.append(item)
        size += item_bytes
    yield leaf, size


def _encode_node(node: _Node) -> bytes:
    heads = [PAGE.pack(node.page, node.kind, len(node.elements), node.page_count - 1)]
    contents = []
    element_bytes = (LEAF_ELEMENT if node.kind == LEAF else BRANCH_ELEMENT).size
    offset = element_bytes * len(node.elements)  # from an element to its key
    for key, value in node.elements:
        contents.append(key)
        if node.kind == LEAF:
            heads.append(LEAF_ELEMENT.pack(node.flags, offset, len(key), len(value)))
            contents.append(value)
            offset += len(value)
        else:
            heads.append(BRANCH_ELEMENT.pack(offset, len(key), value))
        offset += len(key) - element_bytes
    padding = node.page_count * PAGE_BYTES - sum(map(len, heads)) - offset
    return b"".join((*heads, *contents, bytes(padding)))
