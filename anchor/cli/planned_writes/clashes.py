"""Finds the names that a copy would make unusable together.

``sync`` cannot write a file in which a name is both a value and a directory, and ``exec`` cannot
make variables of names that differ only in case. Other programs can use such keys, so a clash that
the target or the source already has is taken as intended.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator


class Clash(NamedTuple):
    """Names that exclude each other. Deleting the ``obsolete`` ones from the target resolves it."""

    name: bytes
    other: bytes
    problem: str
    obsolete: list[bytes]


def new_clashes(source: set[bytes], before: set[bytes], after: set[bytes]) -> Iterator[Clash]:
    """Yield the clashes in the target's names ``after`` a copy that neither prefix has now."""
    known = _values_with_children(source).keys() | _values_with_children(before).keys()
    for name, children in _values_with_children(after).items():
        if name not in known:
            obsolete = children if name in source else [name]
            yield Clash(name, children[0], "would be both a value and the directory of", obsolete)
    spellings = defaultdict(list)
    for name in sorted(after):
        spellings[name.decode(errors="surrogateescape").upper()].append(name)
    for names in spellings.values():
        if len(names) > 1 and not (set(names) <= source or set(names) <= before):
            obsolete = [each for each in names if each not in source]
            yield Clash(names[0], names[1], "would differ only in case from", obsolete)


def _values_with_children(names: set[bytes]) -> dict[bytes, list[bytes]]:
    """Return each name that is also a directory, with the names below it."""
    children = defaultdict(list)
    for name in sorted(names):
        parent = name
        while parent := parent.rpartition(b"/")[0]:
            if parent in names:
                children[parent].append(name)
    return children
