"""The prefixes of a configuration, of which a later one overrides the earlier ones.

A mirror keeps all prefixes in one *stored* tree, so that they are always at the same revision. Each
name in it starts with the tag of its prefix. Readers get the *merged* tree, which has no tags. The
tag of a single prefix is empty, so both trees are then the same.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.client.config.snapshot import EMPTY, TreeBuilder, key_like
from anchor.client.http.arguments import to_bytes

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from anchor.client.config.snapshot import Tree

type Prefixes[K: (str, bytes)] = K | list[K] | tuple[K, ...]


class Layers[K: (str, bytes)]:
    """``tags`` maps the prefixes, in order, to their tags. ``label`` names them in messages."""

    def __init__(self, prefix: Prefixes[K]) -> None:
        given: list[K] = [*prefix] if isinstance(prefix, list | tuple) else [prefix]
        if not given:
            raise ValueError("the list of prefixes is empty; name at least one")
        backward: list[bytes] = [to_bytes(each, "prefix") for each in reversed(given)]
        raw = [*dict.fromkeys(backward)][::-1]  # The last mention of a prefix counts.
        self.is_single = len(raw) == 1
        self.label: K = given[0] if self.is_single else key_like(given[0], b", ".join(raw))
        self.tags = {each: b"" if self.is_single else b"%d:" % i for i, each in enumerate(raw)}
        self._last = EMPTY, EMPTY  # a stored tree and its merged one

    def rank_of(self, stored: Tree, name: bytes) -> int:
        """Return the position of the prefix that gives a name its value."""
        return max(rank for rank, tag in enumerate(self.tags.values()) if stored.get(tag + name))

    def split(self, stored: Tree) -> dict[bytes, dict[bytes, bytes]]:
        """Return the names and values of each prefix that has any."""
        found: dict[bytes, dict[bytes, bytes]] = {}
        for name, (value, _, _) in stored.records():
            prefix = next(each for each, tag in self.tags.items() if name.startswith(tag))
            found.setdefault(prefix, {})[name.removeprefix(self.tags[prefix])] = value
        return found

    async def merged(self, stored: Tree, pause: Callable[[], Awaitable[None]]) -> Tree:
        """Return the merged tree. Only the names that differ from the last call's are looked at."""
        if self.is_single:
            return stored
        previous, merged = self._last
        builder, tags = TreeBuilder(merged), [*reversed(self.tags.values())]
        for part in stored.changes_since(previous):
            for name in (each.partition(b":")[2] for each in part):
                if record := next(filter(None, (stored.get(tag + name) for tag in tags)), None):
                    builder.put(name, record)
                else:
                    builder.delete(name)
            await pause()
        self._last = stored, builder.tree
        return builder.tree
