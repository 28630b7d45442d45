"""Reads a document so that the writers' ``--typed`` gives it back with the same meaning.

Those writers nest names at ``/``, and read a value as JSON if it is valid JSON, or else as a
string. So each value is stored as JSON, except that a string has quotes only if it needs them.
A mapping with a name that cannot be a part of a key is stored whole, like a list, which avoids
escapes in keys. What JSON cannot hold is an error.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from anchor.conventions.text import printable
from anchor.formats.documents import (
    Bare,
    as_literal,
    check_depth,
    check_size,
    convert_trees,
    is_json,
    parse_documents,
    quote,
)
from anchor.formats.keys import USE_RAW
from anchor.formats.profiles import CONDITION, override

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.formats.documents import Tree

type _Path = tuple[str, ...]

# The plain scalars that are the same JSON value in YAML 1.1 (yaml.org/type) and 1.2 (10.3.2).
_YAML_LITERAL = re.compile(
    r"""|~|null|Null|NULL|true|True|TRUE|false|False|FALSE
    | [-+]?(0|[1-9][0-9]*) | 0x[0-9A-Fa-f]+
    | ([-+]?(0|[1-9][0-9]*)\.[0-9]* | \.[0-9]+) ([eE][-+][0-9]+)?""",
    re.VERBOSE,
)
# The others that are no string in one of the versions, each with the way to write it as JSON.
_YAML_AMBIGUOUS = {
    "quote it, or write true or false": re.compile(r"[yYnN]|[Yy]es|YES|[Nn]o|NO|[Oo](n|ff)|ON|OFF"),
    "quote it, or write a plain decimal number": re.compile(
        r"""[-+]?( 0b[01_]+ | 0o[0-7_]+ | 0x[0-9A-Fa-f_]+
        | ([0-9][0-9_]*(\.[0-9_]*)? | \.[0-9_]+) ([eE][-+]?[0-9]+)?
        | [1-9][0-9_]*(:[0-5]?[0-9])+ | [0-9][0-9_]*(:[0-5]?[0-9])+\.[0-9_]* )
        | [-+]_[0-9_]*""",
        re.VERBOSE,
    ),
    "quote the date": re.compile(r"\d{4}-\d\d?-\d\d?(([Tt]|\s+)\d\d?:\d\d:\d\d[\d\s.:Z+-]*)?"),
}
_YAML_NOT_FINITE = re.compile(r"[-+]?\.(inf|Inf|INF)|\.(nan|NaN|NAN)")
# YAML 1.1 has these as Booleans, but as names they are words, as in a workflow or a coordinate.
_YAML_WORD_NAMES = {"on", "y", "Y", "n", "N"}


def convert_typed(kind: str, text: str, documents: str) -> Iterator[bytes]:
    """Yield one JSON line for each key. Raises ImportFormatError."""

    def parse() -> list[Tree]:
        trees = [*map(_top_level, parse_documents(kind, text, documents, typed=True))]
        tree = trees[0] if len(trees) == 1 else _combine(trees)
        return [_Encoder(is_yaml=kind == "yaml").document(tree)]

    return convert_trees(kind, parse, flatten=True)


def _top_level(tree: Tree) -> dict[str, Tree]:
    if not isinstance(tree, dict):
        raise ValueError(f"it is a list or a single value, which has no names; {USE_RAW}")  # noqa: TRY004 - bad input
    return tree


def _combine(trees: list[dict[str, Tree]]) -> dict[str, Tree]:
    """Return one document with the settings that Spring reads from all. Raises ValueError."""
    check_size([*trees])
    settings = override((dict(_settings(tree, ())) for tree in trees), ".".join)
    combined: dict[str, Any] = {}
    for path in sorted(settings, key=len, reverse=True):  # children before their parents
        members, value = combined, settings[path]
        for name in path[:-1]:
            members = members.setdefault(name, {})
        if path[-1] not in members:
            members[path[-1]] = value
        elif not _is_empty(value):
            raise _error(path, "is a mapping in one document and a value in another; change one")
    return combined


def _settings(tree: dict[str, Tree], parent: _Path) -> Iterator[tuple[_Path, Tree]]:
    """Yield the leaves, except the document's condition, which would apply to all the others."""
    for name, member in tree.items():
        path = (*parent, name)
        check_depth(len(path))
        if isinstance(member, dict) and member:
            yield from _settings(member, path)
        elif not CONDITION.fullmatch(".".join(path)):
            yield path, member


def _is_empty(tree: Tree) -> bool:
    return as_literal(tree) == "null" if isinstance(tree, Bare) else tree in ({}, [])


class _Encoder:
    """Replaces the leaves of a tree with the values to store. Raises ValueError."""

    def __init__(self, *, is_yaml: bool) -> None:
        self._is_yaml = is_yaml

    def document(self, tree: dict[str, Tree]) -> Tree:
        for name in tree:
            if not _is_key_part(name):
                raise _error((name,), "is a top-level name that cannot be one level of a key")
        return self._stored(tree, ()) if tree else tree

    def _stored(self, tree: Tree, path: _Path) -> Tree:
        if isinstance(tree, dict) and tree and all(map(_is_key_part, tree)):
            return {at[-1]: self._stored(each, at) for at, each in self._members(tree, path)}
        if isinstance(tree, str) and self._is_string(tree) and not is_json(tree):
            return tree
        return self._json(tree, path)

    def _json(self, tree: Tree, path: _Path) -> str:
        check_depth(len(path))
        if isinstance(tree, list):
            items = (self._json(each, (*path, str(index))) for index, each in enumerate(tree))
            return f"[{', '.join(items)}]"
        if isinstance(tree, dict):
            members = self._members(tree, path)
            pairs = (f"{quote(at[-1])}: {self._json(each, at)}" for at, each in members)
            return f"{{{', '.join(pairs)}}}"
        if not isinstance(tree, Bare) or self._is_string(tree):
            return quote(tree)
        if self._is_yaml and (advice := _advice_if_ambiguous(tree)):
            raise _error(path, f"has a value that YAML parsers read differently; {advice}")
        if (literal := as_literal(tree)) is None:
            raise _error(path, "is a date, a time or a number that the JSON of --typed cannot hold")
        return literal

    def _members(self, tree: dict[str, Tree], parent: _Path) -> Iterator[tuple[_Path, Tree]]:
        for name, member in tree.items():
            path = (*parent, name)
            check_depth(len(path) + 1)
            if not (self._is_string(name) or name in _YAML_WORD_NAMES):
                raise _error(path, "has a name that YAML may not read as a string; quote the name")
            yield path, member

    def _is_string(self, scalar: str) -> bool:
        """Return whether every parser of the format reads a scalar as a string."""
        if not isinstance(scalar, Bare):
            return True
        others = (_YAML_LITERAL, _YAML_NOT_FINITE, *_YAML_AMBIGUOUS.values())
        return self._is_yaml and not any(each.fullmatch(scalar) for each in others)


def _advice_if_ambiguous(scalar: str) -> str | None:
    if _YAML_LITERAL.fullmatch(scalar):
        return None
    return next((text for text, each in _YAML_AMBIGUOUS.items() if each.fullmatch(scalar)), None)


def _is_key_part(name: str) -> bool:
    return "/" not in name and name not in {"", ".", ".."}


def _error(path: _Path, reason: str) -> ValueError:
    return ValueError(f"'{printable('/'.join(path), 160)}' {reason}; {USE_RAW}")
