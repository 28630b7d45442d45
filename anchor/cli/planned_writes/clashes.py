"""Finds the names that a copy or an import would make unusable together.

``sync`` cannot write a file in which a name is both a value and a directory, and ``exec`` cannot
make variables of names that differ only in case. Other programs can use such keys, so a clash that
the target or the source already has is taken as intended.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, NamedTuple

from anchor.cli.options.options import switch
from anchor.conventions.text import counted, joined, printable
from anchor.reports.lines import show_key

if TYPE_CHECKING:
    from collections.abc import Iterator

CLASH_SWITCH = switch("allow-clash", "create names that sync or exec cannot use beside others")
_MAX_NAMED_CLASHES = 10


class Clash(NamedTuple):
    """Names that exclude each other. Deleting the ``obsolete`` ones from the target resolves it."""

    name: bytes
    other: bytes
    problem: str
    obsolete: list[bytes]


def new_clashes(source: set[bytes], before: set[bytes], after: set[bytes]) -> Iterator[Clash]:
    """Yield the clashes in the target's names ``after`` a copy that neither prefix has now."""
    yield from new_nestings(source, before, after)
    spellings = defaultdict(list)
    for name in sorted(after):
        spellings[name.decode(errors="surrogateescape").upper()].append(name)
    for names in spellings.values():
        if len(names) > 1 and not (set(names) <= source or set(names) <= before):
            obsolete = [each for each in names if each not in source]
            yield Clash(names[0], names[1], "would differ only in case from", obsolete)


def new_nestings(source: set[bytes], before: set[bytes], after: set[bytes]) -> Iterator[Clash]:
    """Like ``new_clashes``, but only the names that are both a value and a directory."""
    known = _values_with_children(source).keys() | _values_with_children(before).keys()
    for name, children in _values_with_children(after).items():
        if name not in known:
            obsolete = children if name in source else [name]
            yield Clash(name, children[0], "would be both a value and the directory of", obsolete)


def describe(clashes: list[Clash], prefix: bytes = b"") -> str:
    """Name the keys of the first clashes, and count the others."""

    def show(name: bytes) -> str:
        return printable(show_key(prefix + name), 100)

    causes = [
        f"{show(each.name)} {each.problem} {show(each.other)}"
        for each in clashes[:_MAX_NAMED_CLASHES]
    ]
    if len(clashes) > _MAX_NAMED_CLASHES:
        causes.append(counted(len(clashes) - _MAX_NAMED_CLASHES, "more name clashes", "more clash"))
    return joined(causes)


def parents(name: bytes) -> Iterator[bytes]:
    """Yield the directories that contain a name, without their final slash."""
    while name := name.rpartition(b"/")[0]:
        yield name


def _values_with_children(names: set[bytes]) -> dict[bytes, list[bytes]]:
    """Return each name that is also a directory, with the names below it."""
    children = defaultdict(list)
    for name in sorted(names):
        for parent in parents(name):
            if parent in names:
                children[parent].append(name)
    return children
