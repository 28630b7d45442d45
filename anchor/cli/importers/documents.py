"""Converts a JSON object, or a YAML, TOML or INI file, to one key for each member.

Scalars keep their text, because only the program that reads a key knows its type: ``05432``,
``1.10`` and ``no`` stay as they were written. A document is read whole, within limits on its size,
its depth and the size that its aliases expand to.
"""

from __future__ import annotations

import configparser
import json
import re
from typing import TYPE_CHECKING, Any, TypeAlias

from anchor.cli.importers.text import ImportFormatError
from anchor.system.text import printable

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

MAX_BYTES = 8 << 20
MAX_DEPTH = 64
MAX_EXPANDED_CHARACTERS = 64 << 20  # of all names and values, with 16 for each node


class Bare(str):
    """A scalar that was written without quotes. In a list, it may be a JSON number or literal."""

    __slots__ = ()


Tree: TypeAlias = "str | list[Tree] | dict[str, Tree]"

_JSON_LITERAL = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?|true|false|null")
_TOO_DEEP = f"the file is nested more than {MAX_DEPTH} levels deep"


def convert_document(kind: str, text: str, *, flatten: bool) -> Iterator[bytes]:
    """Yield one JSON line for each key. Raises ImportFormatError."""
    parse = {"json": _parse_json, "yaml": _parse_yaml, "toml": _parse_toml, "ini": _parse_ini}[kind]
    try:
        tree = parse(text)
        if not isinstance(tree, dict):
            raise ValueError("it is a list or a single value, not a mapping of names to values")  # noqa: TRY004, TRY301 - gets the same prefix
        keys = _Flattener(flatten=flatten).keys_of(tree)
    except RecursionError:
        raise ImportFormatError(_TOO_DEEP) from None
    except ValueError as error:
        reason = printable(" ".join(str(error).split()), 400)
        raise ImportFormatError(f"this {kind.upper()} file cannot be imported: {reason}") from None
    for key, value in keys.items():
        yield json.dumps({"key": key, "value": value}).encode() + b"\n"


class _Flattener:
    """Names the leaves of a tree. Raises ValueError."""

    def __init__(self, *, flatten: bool) -> None:
        self._flatten = flatten
        self._keys: dict[str, str] = {}
        self._size = 0

    def keys_of(self, tree: dict[str, Tree]) -> dict[str, str]:
        for name, member in tree.items():
            self._add(name, member, 1)
        return self._keys

    def _add(self, key: str, tree: Tree, depth: int) -> None:
        self._charge(key, depth)
        if not (self._flatten or isinstance(tree, str)):
            kind = "has members of its own" if isinstance(tree, dict) else "is a list"
            raise ValueError(
                f"{key!r} {kind}; pass --flatten to join nested names with / and to store lists "
                "as JSON"
            )
        if isinstance(tree, dict) and tree:
            for name, member in tree.items():
                self._add(f"{key}/{name}", member, depth + 1)
        elif key in self._keys:
            raise ValueError(f"two members would both become the key {key!r}; rename one")
        else:
            self._keys[key] = tree if isinstance(tree, str) else self._as_json(tree, depth)
            self._charge(self._keys[key], depth)

    def _as_json(self, tree: Tree, depth: int) -> str:
        self._charge(tree if isinstance(tree, str) else "", depth)
        if isinstance(tree, list):
            return f"[{', '.join(self._as_json(each, depth + 1) for each in tree)}]"
        if isinstance(tree, dict):
            members = (
                f"{self._as_json(str(name), depth)}: {self._as_json(each, depth + 1)}"
                for name, each in tree.items()
            )
            return f"{{{', '.join(members)}}}"
        is_literal = isinstance(tree, Bare) and _JSON_LITERAL.fullmatch(tree)
        return tree if is_literal else json.dumps(tree, ensure_ascii=False)

    def _charge(self, text: str, depth: int) -> None:
        self._size += len(text) + 16
        if depth > MAX_DEPTH:
            raise ValueError(_TOO_DEEP)
        if self._size > MAX_EXPANDED_CHARACTERS:
            raise ValueError(f"it expands to more than {MAX_EXPANDED_CHARACTERS >> 20} MiB")


def _mapping(pairs: Iterable[tuple[Tree, Tree]]) -> dict[str, Tree]:
    members: dict[str, Tree] = {}
    for name, member in pairs:
        if not isinstance(name, str):
            raise ValueError("a name is a list or a mapping; quote it")  # noqa: TRY004 - bad input
        if name in members:
            raise ValueError(f"the name {name!r} occurs twice in one mapping; remove one")
        members[name] = member
    return members


def _parse_json(text: str) -> Tree:
    """Parse one JSON value. Raises ValueError or RecursionError."""

    def with_text(value: Any) -> Tree:  # noqa: ANN401 - any JSON value
        if isinstance(value, list):
            return list(map(with_text, value))
        return value if isinstance(value, str | dict) else Bare(json.dumps(value))

    def as_mapping(pairs: list[tuple[str, Any]]) -> dict[str, Tree]:
        return _mapping((name, with_text(member)) for name, member in pairs)

    bare = {"parse_int": Bare, "parse_float": Bare, "parse_constant": Bare}
    return with_text(json.loads(text, object_pairs_hook=as_mapping, **bare))  # type: ignore[arg-type]


def _parse_toml(text: str) -> Tree:
    import tomlkit  # noqa: PLC0415 - slow to import; unlike tomllib, it keeps the text of scalars

    def convert(item: Any) -> Tree:  # noqa: ANN401 - any item of tomlkit
        if isinstance(item, dict):
            return {str(name): convert(member) for name, member in item.items()}
        if isinstance(item, list):
            return list(map(convert, item))
        if isinstance(item, str):
            return str(item)
        return Bare(json.dumps(item) if isinstance(item, bool) else item.as_string())

    try:
        return convert(tomlkit.parse(text.replace("\r\n", "\n")))
    except tomlkit.exceptions.TOMLKitError as error:
        raise ValueError(error) from None


def check_ini_is_unambiguous(text: str) -> None:
    """Raise ImportFormatError for a value that the programs that read INI files disagree about."""
    for number, line in enumerate(text.splitlines(), 1):
        if re.match(r"""\s*[^\s;#\[][^=:]*[=:](\s*(["']).*\2\s*$|.*\s[;#])""", line):
            raise ImportFormatError(
                f"line {number}: programs disagree about quotes around an INI value, and about a "
                "comment after it; remove them, or pass --format ini to keep them in the value"
            )


def _parse_ini(text: str) -> Tree:
    """Parse as ``configparser`` does, without a special [DEFAULT] section or expansion."""
    top = "\0"  # the section of the names before the first heading
    parser = configparser.ConfigParser(interpolation=None, default_section="")
    parser.optionxform = str  # type: ignore[assignment, method-assign]  # keeps the case
    if found := re.search(r"^\[[^\]\n]*\][ \t]*[^\s;#]", text, re.MULTILINE):
        raise ValueError(
            f"line {text.count(chr(10), 0, found.start()) + 1}: text follows a heading"
        )
    try:
        parser.read_string(f"[{top}]\n{text}", "file")
    except configparser.Error as error:
        message = re.sub(r"\[line +(\d+)\]", lambda at: f"line {int(at[1]) - 1}", str(error))
        raise ValueError(message) from None
    sections = {name: dict(parser[name]) for name in parser.sections()}
    for name, value in (each for section in sections.values() for each in section.items()):
        if re.search(r"\n(.*=|\[.*\]|[\w.-]+:\s)", value):
            raise ValueError(f"the lines after {name!r} may continue its value; indent all alike")
    members: list[tuple[Tree, Tree]] = [*sections.pop(top).items()]
    return _mapping(members + [(name, dict(each)) for name, each in sections.items() if each])


# --------------------------------------------------------------------- YAML
# Builds the tree from the parser's events, so no tag constructs an object and no alias is copied.

_CORE_TAG = re.compile(r"!|tag:yaml\.org,2002:(str|int|float|bool|null|timestamp|map|seq)")


def _parse_yaml(text: str) -> Tree:
    import yaml  # noqa: PLC0415 - slow to import

    try:
        documents = _YamlReader(yaml.parse(text, getattr(yaml, "CBaseLoader", yaml.BaseLoader)))
        trees = [each for each in documents.read_until("StreamEnd", 0) if each != ""]
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        raise ValueError(f"line {line}: {error.problem} {error.context or ''}") from None
    except yaml.YAMLError as error:
        raise ValueError(error) from None
    if len(trees) > 1:
        raise ValueError(f"it has {len(trees)} documents; import each from a file of its own")
    return trees[0] if trees else {}


class _YamlReader:
    def __init__(self, events: Iterator[Any]) -> None:
        self._events = events
        self._anchors: dict[str, Tree] = {}
        self._merged = 0

    def read_until(self, end: str, depth: int) -> list[Tree]:
        """Return the nodes up to the event ``end``."""
        nodes = []
        for event in self._events:
            if (kind := type(event).__name__.removesuffix("Event")) == end:
                break
            if kind in {"Scalar", "Alias", "SequenceStart", "MappingStart"}:
                nodes.append(self._node(kind, event, depth + 1))
        return nodes

    def _node(self, kind: str, event: Any, depth: int) -> Tree:  # noqa: ANN401 - an event of PyYAML
        where = f"line {event.start_mark.line + 1}"
        if depth > MAX_DEPTH:
            raise ValueError(f"{where}: {_TOO_DEEP}")
        if kind == "Alias":
            if event.anchor not in self._anchors:
                raise ValueError(f"{where}: *{event.anchor} names no complete earlier node")
            return self._anchors[event.anchor]
        if event.tag and not _CORE_TAG.fullmatch(event.tag):
            raise ValueError(f"{where}: only its own program understands the tag {event.tag}")
        node: Tree
        if kind == "Scalar":
            node = Bare(event.value) if event.implicit[0] else event.value
        elif kind == "SequenceStart":
            node = self.read_until("SequenceEnd", depth)
        else:
            nodes = self.read_until("MappingEnd", depth)
            try:
                node = self._merge(_mapping(zip(nodes[::2], nodes[1::2], strict=True)))
            except ValueError as error:
                raise ValueError(f"{where}: {error}") from None
        if event.anchor:
            self._anchors[event.anchor] = node
        return node

    def _merge(self, members: dict[str, Tree]) -> dict[str, Tree]:
        """Apply ``<<``, with which a mapping takes the members that it lacks from others."""
        sources = members.pop("<<", [])
        for source in sources if isinstance(sources, list) else [sources]:
            if not isinstance(source, dict):
                raise ValueError("<< needs a mapping or a list of them")  # noqa: TRY004 - bad input
            self._merged += len(source)
            if self._merged > MAX_EXPANDED_CHARACTERS // 64:
                raise ValueError("its aliases expand to too many members")
            members = source | members
        return members
