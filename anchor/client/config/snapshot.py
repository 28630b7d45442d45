"""The immutable values that a configuration hands out."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Container, Iterator


def key_like[K: (str, bytes)](prefix: K, key: bytes) -> K:
    """Return the key in the type of the prefix. Bytes that are not UTF-8 become surrogates."""
    if isinstance(prefix, str):
        return key.decode(errors="surrogateescape")
    return key


class ConfigSnapshot[K: (str, bytes), V = Any](Mapping[K, bytes]):
    """The keys below a prefix at one revision, in key order. It never changes.

    Lookups accept ``str`` and ``bytes``. Iteration yields keys in the type of the prefix.
    """

    __slots__ = ("_prefix", "_revision", "_secrets", "_tree", "_value")

    def __init__(
        self,
        prefix: K,
        tree: Tree,
        revision: int,
        secrets: Container[object] = (),
        value: Any = None,  # noqa: ANN401 - a V, once ``parse`` has run
    ) -> None:
        self._prefix: K = prefix
        self._tree = tree
        self._revision = revision
        self._secrets = secrets  # the names of the values that were decrypted
        self._value: V = value

    def _at(self, revision: int) -> ConfigSnapshot[K, V]:
        return ConfigSnapshot(self._prefix, self._tree, revision, self._secrets, self._value)

    @property
    def value(self) -> V:
        """What ``parse`` has returned for these keys, or None without ``parse``."""
        return self._value

    @property
    def revision(self) -> int:
        """The revision at which the cluster had exactly these keys and values."""
        return self._revision

    def __getitem__(self, key: str | bytes) -> bytes:
        record = None
        if isinstance(raw := _encoded(key), bytes):
            record = self._tree.get(raw)
        if record is None:
            raise KeyError(key)
        return record[0]

    def __iter__(self) -> Iterator[K]:
        return (key_like(self._prefix, key) for key in self._tree)

    def __len__(self) -> int:
        return self._tree.size

    def __repr__(self) -> str:
        # The values are left out, because they may be secrets.
        return (
            f"<ConfigSnapshot of {self._prefix!r} at revision {self._revision}, size {len(self)}>"
        )


def _encoded(key: object) -> object:
    """Encode a string that can be a key, and return anything else as it is."""
    try:
        return key.encode(errors="surrogateescape") if isinstance(key, str) else key
    except UnicodeEncodeError:
        return key


class Changes[K: (str, bytes)](dict[K, bytes | None]):
    """The ``changed`` of an update. Printing it shows no decrypted value."""

    secrets: Container[object] = ()

    def __repr__(self) -> str:
        shown = ("<secret>" if _encoded(key) in self.secrets else repr(self[key]) for key in self)
        return "{" + ", ".join(map("{!r}: {}".format, self, shown)) + "}"


@dataclass(frozen=True)
class ConfigUpdate[K: (str, bytes), V = Any]:
    """The argument of ``on_change``: the step from ``previous`` to ``current``.

    ``changed`` has the new value of each key that differs, or None if the key was deleted.
    """

    previous: ConfigSnapshot[K, V]
    current: ConfigSnapshot[K, V]
    changed: Mapping[K, bytes | None]


MAX_LEAF_KEYS = 512

type Record = tuple[bytes, int, bool]
"""A value, its ``mod_revision``, and whether it is known to expire."""


class Tree:
    """One version of a map. Leaf ``i`` has the keys from ``bounds[i - 1]`` to ``bounds[i]``.

    The map is immutable and sorted, and its versions share most of their memory. It is a
    copy-on-write B+ tree of height two. A change copies one leaf and the list of leaves, which has
    one pointer for some hundred keys. Readers of older versions need no lock.
    """

    __slots__ = ("bounds", "leaves", "size")

    def __init__(self, bounds: list[bytes], leaves: list[dict[bytes, Record]], size: int) -> None:
        self.bounds = bounds
        self.leaves = leaves
        self.size = size

    def get(self, key: bytes) -> Record | None:
        return self.leaves[bisect_right(self.bounds, key)].get(key)

    def __iter__(self) -> Iterator[bytes]:
        for leaf in self.leaves:
            yield from sorted(leaf)

    def records(self) -> Iterator[tuple[bytes, Record]]:
        """Yield the keys with their records, in key order."""
        for leaf in self.leaves:
            yield from sorted(leaf.items())

    def changes_since(self, old: Tree) -> Iterator[dict[bytes, bytes | None]]:
        """Yield the values that differ from ``old``, one leaf at a time. None means deleted."""
        shared = set(map(id, old.leaves)).intersection(map(id, self.leaves))
        for leaf in self.leaves:
            if id(leaf) not in shared:
                yield {
                    key: value
                    for key, (value, _, _) in leaf.items()
                    if (before := old.get(key)) is None or before[0] != value
                }
        for leaf in old.leaves:
            if id(leaf) not in shared:
                yield {key: None for key in leaf if self.get(key) is None}


EMPTY = Tree([], [{}], 0)


class TreeBuilder:
    """Builds the next version of a tree in ``tree``. Stop using it once that is shared."""

    def __init__(self, base: Tree) -> None:
        self.tree = Tree(base.bounds.copy(), base.leaves.copy(), base.size)
        self._copies: set[int] = set()  # the IDs of the leaves that ``base`` does not have

    def put(self, key: bytes, record: Record) -> None:
        tree = self.tree
        index, leaf = self._writable_leaf(key)
        tree.size += key not in leaf
        leaf[key] = record
        if len(leaf) > MAX_LEAF_KEYS:
            upper = sorted(leaf)[len(leaf) // 2 :]
            tree.bounds.insert(index, upper[0])
            tree.leaves.insert(index + 1, {each: leaf.pop(each) for each in upper})
            self._copies.add(id(tree.leaves[index + 1]))

    def delete(self, key: bytes) -> None:
        tree = self.tree
        index, leaf = self._writable_leaf(key)
        tree.size -= leaf.pop(key, None) is not None
        if not leaf and tree.bounds:
            del tree.leaves[index], tree.bounds[max(0, index - 1)]

    def _writable_leaf(self, key: bytes) -> tuple[int, dict[bytes, Record]]:
        index = bisect_right(self.tree.bounds, key)
        leaf = self.tree.leaves[index]
        if id(leaf) not in self._copies:
            leaf = self.tree.leaves[index] = leaf.copy()
            self._copies.add(id(leaf))
        return index, leaf
