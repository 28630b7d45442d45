"""The immutable values that a configuration hands out."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Generic, TypeVar

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.client.config.tree import Tree

K = TypeVar("K", str, bytes)


def key_like(prefix: K, key: bytes) -> K:
    """Return the key in the type of the prefix. Bytes that are not UTF-8 become surrogates."""
    if isinstance(prefix, str):
        return key.decode(errors="surrogateescape")
    return key


class ConfigSnapshot(Mapping[K, bytes]):
    """The keys below a prefix at one revision, in key order. It never changes.

    Lookups accept ``str`` and ``bytes``. Iteration yields keys in the type of the prefix.
    """

    __slots__ = ("_prefix", "_revision", "_tree")

    def __init__(self, prefix: K, tree: Tree, revision: int) -> None:
        self._prefix: K = prefix
        self._tree = tree
        self._revision = revision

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


@dataclass(frozen=True)
class ConfigUpdate(Generic[K]):
    """The argument of ``on_change``: the step from ``previous`` to ``current``.

    ``changed`` has the new value of each key that differs, or None if the key was deleted.
    """

    previous: ConfigSnapshot[K]
    current: ConfigSnapshot[K]
    changed: Mapping[K, bytes | None]
