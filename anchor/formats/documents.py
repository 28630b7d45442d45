"""Reads a JSON object, YAML or TOML as one key for each member, and writes these formats.

Scalars keep their text, because only the program that reads a key knows its type: ``05432``,
``1.10`` and ``no`` stay as they were written. A document is read whole, within limits on its size,
its depth and the size that its aliases expand to.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any

from anchor.conventions.text import printable
from anchor.formats.keys import USE_RAW
from anchor.formats.patterns import repeated
from anchor.formats.profiles import CONDITION, Document, choose, override
from anchor.formats.syntax.toml import parse_toml
from anchor.formats.syntax.yaml_errors import explain
from anchor.formats.text import ImportFormatError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.formats.keys import Keys

MAX_BYTES = 8 << 20
MAX_DEPTH = 64
MAX_EXPANDED_CHARACTERS = 64 << 20  # of all names and values, with 16 for each node


class Bare(str):
    """A scalar that was written without quotes. In a list, it may be a JSON number or literal."""

    __slots__ = ()


class TomlBare(Bare):
    """TOML has more ways to write a number than YAML, such as ``1_000`` and ``0b11``."""

    __slots__ = ()


type Tree = str | list[Tree] | dict[str, Tree]

_JSON_LITERAL = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?|true|false|null")
_DECIMAL = re.compile(r"(?:(-)|\+)?(?=\.?[0-9])(0|[1-9][0-9]*)?(?:\.([0-9]*))?([eE][-+]?[0-9]+)?")
_YAML_WORDS = {"": "null", "~": "null"} | {
    spell(word): word for word in ("true", "false", "null") for spell in (str.title, str.upper)
}
_MAX_CACHED_CHARACTERS = 1024
_TOO_LARGE = f"it expands to more than {MAX_EXPANDED_CHARACTERS >> 20} MiB"
_TOO_DEEP = f"the file is nested more than {MAX_DEPTH} levels deep"


def convert_document(
    kind: str, text: str, *, flatten: bool, documents: str = ""
) -> Iterator[bytes]:
    """Yield one JSON line for each key. Raises ImportFormatError."""
    return convert_trees(kind, lambda: parse_documents(kind, text, documents), flatten=flatten)


def parse_documents(kind: str, text: str, documents: str, *, typed: bool = False) -> list[Tree]:
    """Return the chosen documents. For ``convert_trees``."""
    if kind == "yaml":
        return _parse_yaml(text, documents, typed=typed)
    return [_parse_json(text) if kind == "json" else parse_toml(text, TomlBare, MAX_DEPTH)]


def convert_trees(kind: str, parse: Callable[[], list[Tree]], *, flatten: bool) -> Iterator[bytes]:
    """Like ``convert_document``, for a parser that returns documents or raises ValueError."""
    try:
        trees = parse()
        check_size(trees)
        flat = [_Flattener(flatten=flatten).keys_of(tree) for tree in trees]
        keys = flat[0] if len(flat) == 1 else override(flat, lambda key: key.replace("/", "."))
    except RecursionError:
        raise ImportFormatError(_TOO_DEEP) from None
    except ValueError as error:
        reason = printable(" ".join(str(error).split()), 400)
        raise ImportFormatError(f"this {kind.upper()} file cannot be imported: {reason}") from None
    for key, value in keys.items():
        yield json.dumps({"key": key, "value": value}).encode() + b"\n"


def check_size(trees: list[Tree]) -> None:
    """Raise ValueError if the keys of the trees would be too large."""
    sizes: dict[tuple[int, bool], tuple[int, int]] = {}
    if sum(_measure(tree, sizes)[1] for tree in trees) > MAX_EXPANDED_CHARACTERS:
        raise ValueError(_TOO_LARGE)


def _measure(
    tree: Tree, known: dict[tuple[int, bool], tuple[int, int]], *, in_json: bool = False
) -> tuple[int, int]:
    """Return the number of names and characters that a tree expands to, without expanding it."""
    if isinstance(tree, str):
        return 1, len(tree) + (16 if in_json else 32)
    if (id(tree), in_json) not in known:
        names, size = 1, 16
        if isinstance(tree, dict) and not in_json:
            for name, member in tree.items():
                below, characters = _measure(member, known)
                names, size = names + below, size + characters + below * (len(name) + 1)
        else:
            parts = tree if isinstance(tree, list) else [*tree, *tree.values()]
            size += sum(_measure(each, known, in_json=True)[1] for each in parts)
        known[id(tree), in_json] = names, size
    return known[id(tree), in_json]


class _Flattener:
    """Names the leaves of a tree. Raises ValueError."""

    def __init__(self, *, flatten: bool) -> None:
        self._flatten = flatten
        self._keys: dict[str, str] = {}
        self._short_json: dict[tuple[int, int], str] = {}  # so that aliases repeat little work

    def keys_of(self, tree: Tree) -> dict[str, str]:
        if not isinstance(tree, dict):
            raise ValueError("it is a list or a single value, not a mapping of names to values")  # noqa: TRY004 - bad input
        for name, member in tree.items():
            self._add(name, member, 1)
        return self._keys

    def _add(self, key: str, tree: Tree, depth: int) -> None:
        check_depth(depth)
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

    def _as_json(self, tree: Tree, depth: int) -> str:
        text = self._short_json.get((id(tree), depth)) or self._encode(tree, depth)
        if not isinstance(tree, str) and len(text) <= _MAX_CACHED_CHARACTERS:
            self._short_json[id(tree), depth] = text
        return text

    def _encode(self, tree: Tree, depth: int) -> str:
        check_depth(depth)
        if isinstance(tree, list):
            return f"[{', '.join(self._as_json(each, depth + 1) for each in tree)}]"
        if isinstance(tree, dict):
            members = (
                f"{self._as_json(str(name), depth)}: {self._as_json(each, depth + 1)}"
                for name, each in tree.items()
            )
            return f"{{{', '.join(members)}}}"
        return (isinstance(tree, Bare) and as_literal(tree)) or quote(tree)


quote = json.JSONEncoder(ensure_ascii=False).encode


def as_literal(scalar: Bare) -> str | None:
    """Return a scalar in JSON, unless it is a string or JSON has no such value, as for a date.

    What YAML 1.1 and 1.2 read differently, such as ``no`` and ``010``, counts as a string.
    """
    is_toml = isinstance(scalar, TomlBare)
    text = scalar.replace("_", "") if is_toml else _YAML_WORDS.get(scalar, scalar)
    if _JSON_LITERAL.fullmatch(text):
        return text
    if re.fullmatch(r"0x[0-9A-Fa-f]{1,256}|0o[0-7]{1,256}", text) or (is_toml and text[:2] == "0b"):
        return str(int(text, 0))
    if decimal := _DECIMAL.fullmatch(text):
        sign, whole, fraction, exponent = decimal.groups("")
        return f"{sign}{whole or 0}{f'.{fraction or 0}' if '.' in text else ''}{exponent}"
    return None


def check_depth(depth: int) -> None:
    """Raise ValueError if a node is nested too deeply."""
    if depth > MAX_DEPTH:
        raise ValueError(_TOO_DEEP)


def _mapping(pairs: Iterable[tuple[Tree, Tree]]) -> dict[str, Tree]:
    members: dict[str, Tree] = {}
    for name, member in pairs:
        if not isinstance(name, str):
            raise ValueError("a name is a list or a mapping; quote it")  # noqa: TRY004 - bad input
        if name in members:
            raise ValueError(f"the name {name!r} occurs twice in one mapping; remove one")
        members[name] = member
    return members


# Each pattern skips strings, which may lack their end so that no text is scanned twice.
_JSON_STRING = '"' + repeated(r'[^"\\\n]+|\\.') + '"?'
_BEFORE_COMMENT = repeated(rf'[^"/]+|{_JSON_STRING}|/(?![/*])')
_BEFORE_COMMA = repeated(rf'[^",]+|{_JSON_STRING}|,(?!\s*[\]}}])')
_JSON_COMMENT = re.compile(rf"({_BEFORE_COMMENT})(?:(//.*|/\*[\s\S]*?\*/)|[\s\S]*)".encode())
_JSON_COMMA = re.compile(f"({_BEFORE_COMMA})(,)?".encode())


def as_plain_json(content: bytes) -> bytes:
    """Replace comments and trailing commas with spaces, so that errors keep their position."""

    def blank(match: re.Match[bytes]) -> bytes:
        return match[1] + re.sub(rb".", b" ", match[2]) if match[2] else match[0]

    if re.search(rb"/[/*]", content):
        content = _JSON_COMMENT.sub(blank, content)
    return _JSON_COMMA.sub(blank, content) if re.search(rb",\s*[\]}]", content) else content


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


_CORE_TAG = re.compile(r"!|tag:yaml\.org,2002:(str|int|float|bool|null|timestamp|map|seq)")
_TYPED_TAGS = (":int", ":float", ":bool", ":null")


def _parse_yaml(text: str, wanted: str, *, typed: bool) -> list[Tree]:
    import yaml  # noqa: PLC0415 - slow to import

    try:
        events = yaml.parse(text, getattr(yaml, "CBaseLoader", yaml.BaseLoader))
        reader = _YamlReader(events, typed=typed)
        trees = reader.read_until("StreamEnd", 0)
    except yaml.MarkedYAMLError as error:
        line, _, cause = explain(error, text)
        raise ValueError(f"line {line}: {cause}") from None
    except yaml.YAMLError as error:
        raise ValueError(error) from None
    found = [(line, tree) for line, tree in zip(reader.lines, trees, strict=True) if tree != ""]
    if typed and not found:
        raise ValueError(f"it is empty or has only comments; {USE_RAW}")
    found = found or [(1, {})]
    documents = [Document(line, list(_profiles(tree, ""))) for line, tree in found]
    return [found[index][1] for index in choose(documents, wanted)]


def _profiles(tree: Tree, path: str) -> Iterator[str]:
    """Yield the profiles to which a document applies, with names that are nested or have dots."""
    if not isinstance(tree, dict):
        if CONDITION.fullmatch(path[:-1]):
            yield from (
                each
                for each in (tree if isinstance(tree, list) else [tree])
                if isinstance(each, str)
            )
    elif "spring.config.activate.".startswith(path):
        for name, member in tree.items():
            yield from _profiles(member, f"{path}{name}.")


class _YamlReader:
    """Builds trees from parser events, so no tag constructs an object and no alias is copied."""

    def __init__(self, events: Iterator[Any], *, typed: bool) -> None:
        self._typed = typed
        self._events = events
        self._anchors: dict[str, tuple[Tree, int]] = {}  # with the size that each expands to
        self._size = 0
        self.lines: list[int] = []  # on which the documents start

    def read_until(self, end: str, depth: int) -> list[Tree]:
        """Return the nodes up to the event ``end``."""
        nodes = []
        for event in self._events:
            if (kind := type(event).__name__.removesuffix("Event")) == end:
                break
            if kind in {"Scalar", "Alias", "SequenceStart", "MappingStart"}:
                if not depth:
                    self.lines.append(event.start_mark.line + 1)
                nodes.append(self._node(kind, event, depth + 1))
                if self._size > MAX_EXPANDED_CHARACTERS:
                    raise ValueError(_TOO_LARGE)
        return nodes

    def _node(self, kind: str, event: Any, depth: int) -> Tree:  # noqa: ANN401 - an event of PyYAML
        where = f"line {event.start_mark.line + 1}"
        if depth > MAX_DEPTH:
            raise ValueError(f"{where}: {_TOO_DEEP}")
        if kind == "Alias":
            if event.anchor not in self._anchors:
                raise ValueError(f"{where}: the alias after * names no complete earlier node")
            self._size += self._anchors[event.anchor][1]
            return self._anchors[event.anchor][0]
        if event.tag:
            may_be_password = kind == "Scalar" and not event.value
            if may_be_password and not _CORE_TAG.fullmatch(event.tag):
                raise ValueError(f"{where}: a value that starts with ! needs quotes")
            self._check_tag(event.tag, where)
        node: Tree
        size_before = self._size
        self._size += 16
        if kind == "Scalar":
            is_typed = event.implicit[0] or (event.tag or "").endswith(_TYPED_TAGS)
            node = Bare(event.value) if is_typed else event.value
            self._size += len(node)
        elif kind == "SequenceStart":
            node = self.read_until("SequenceEnd", depth)
        else:
            nodes = self.read_until("MappingEnd", depth)
            try:
                node = self._merge(_mapping(zip(nodes[::2], nodes[1::2], strict=True)))
            except ValueError as error:
                raise ValueError(f"{where}: {error}") from None
        if event.anchor:
            self._anchors[event.anchor] = node, self._size - size_before
        return node

    def _check_tag(self, tag: str, where: str) -> None:
        if self._typed and not tag.endswith((":str", ":map", ":seq")):
            raise ValueError(f"{where}: --typed cannot keep the tag after !; {USE_RAW}")
        if not _CORE_TAG.fullmatch(tag):
            raise ValueError(
                f"{where}: the YAML tag is unsupported; a value that starts with ! needs quotes"
            )

    def _merge(self, members: dict[str, Tree]) -> dict[str, Tree]:
        """Apply ``<<``, with which a mapping takes the members that it lacks from others."""
        if not any(name == "<<" and isinstance(name, Bare) for name in members):
            return members  # In quotes, it is an ordinary name.
        sources = members.pop("<<")
        merged: dict[str, Tree] = {}
        for source in reversed(sources) if isinstance(sources, list) else [sources]:
            if not isinstance(source, dict):
                raise ValueError("<< needs a mapping or a list of them")  # noqa: TRY004 - bad input
            merged |= source
        return merged | members


_MAX_YAML_NAME_BYTES = 1000  # An implicit key has at most 1024 characters (YAML 1.2, 7.4.2).

type _Written = dict[str, str | _Written]


def write_json(keys: Keys, *, typed: bool) -> list[str]:
    """Return the lines of a file. Raises RenderError."""
    return _json_object(_tree(keys, _json_text if typed else _string), "").split("\n")


def write_yaml(keys: Keys, *, typed: bool) -> list[str]:
    """Return the lines of a file. Raises RenderError."""
    return [*_yaml_lines(_tree(keys, yaml_text if typed else _string), "")] or ["{}"]


def write_toml(keys: Keys, *, typed: bool) -> list[str]:
    """Return the lines of a file. Raises RenderError."""
    import tomli_w  # noqa: PLC0415 - needed only here

    def value_of(text: str) -> object:
        value = json.loads(text) if typed and is_json(text) else text
        _check_toml_value(value, 1)
        return value

    return tomli_w.dumps(_tree(keys, value_of)).split("\n")[:-1]


def _check_toml_value(value: object, depth: int) -> None:
    check_depth(depth)
    if value is None:
        raise ValueError("TOML has no null; remove it, or use --format json or yaml")
    if isinstance(value, list | dict):
        for each in value.values() if isinstance(value, dict) else value:
            _check_toml_value(each, depth + 1)


def is_json(text: str) -> bool:
    """Return whether ``--typed`` reads a value as JSON, rather than as the string that it is."""
    return _json_text(text) != _string(text)


def _string(text: str) -> str:
    """Return a string that JSON and YAML read alike."""
    quoted = quote(text)
    # YAML forbids these characters, or reads them as line breaks.
    return re.sub(
        "[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]", lambda match: f"\\u{ord(match[0]):04x}", quoted
    )


def _json_text(text: str) -> str:
    """Return text that is valid JSON on one line, and any other text as a string."""
    return _typed(text, str, _string)


def yaml_text(text: str) -> str:
    """Like ``_json_text``, in the spelling for which YAML 1.1 and 1.2 give the same value."""
    return _typed(text, _yaml_number, _yaml_name)


def _typed(text: str, number: Callable[[str], str], name: Callable[[str], str]) -> str:
    def inline(value: Any) -> str:  # noqa: ANN401 - any JSON value
        if isinstance(value, list):
            return f"[{', '.join(map(inline, value))}]"
        if isinstance(value, dict):
            return f"{{{', '.join(f'{name(key)}: {inline(each)}' for key, each in value.items())}}}"
        if isinstance(value, str):
            return number(value) if isinstance(value, Bare) else _string(value)
        return json.dumps(value, allow_nan=False)

    try:
        written = inline(json.loads(text, parse_int=Bare, parse_float=Bare))
        written.encode()  # fails for half of a surrogate pair
    except ValueError, RecursionError:
        return _string(text)
    return written


def _yaml_number(text: str) -> str:
    """YAML 1.1 reads ``1e3`` as a string, and needs ``1.0e+3``."""
    mantissa, _, exponent = text.lower().partition("e")
    if not exponent:
        return text
    sign = "" if exponent[0] in "+-" else "+"
    return f"{mantissa}{'' if '.' in mantissa else '.0'}e{sign}{exponent}"


def _yaml_name(name: str) -> str:
    is_word = name.lower() in {"y", "n", "yes", "no", "on", "off", "true", "false", "null"}
    is_plain = re.fullmatch(r"[A-Za-z][\w.-]*", name, re.ASCII) and not is_word
    written = name if is_plain else _string(name)
    return f"? {written}" if len(written.encode()) > _MAX_YAML_NAME_BYTES else written


def _tree(keys: Keys, write: Callable[[str], object]) -> dict[str, Any]:
    """Nest the names at ``/``. The leaves are the values as they are to be written."""
    root: dict[str, Any] = {}
    for name in keys.keys:
        keys.check_nesting(name)
        *parents, last = keys.name_of(name).split("/")
        members = root
        for parent in parents:
            members = members.setdefault(parent, {})
        try:
            members[last] = write(keys.text_of(name))
        except ValueError as error:
            raise keys.error(name, f"cannot be written: {error}") from None
    return root


def _json_object(tree: _Written, indent: str) -> str:
    inner = f"{indent}  "
    members = ",\n".join(
        f"{inner}{_string(name)}: {each if isinstance(each, str) else _json_object(each, inner)}"
        for name, each in tree.items()
    )
    return f"{{\n{members}\n{indent}}}" if tree else "{}"


def _yaml_lines(tree: _Written, indent: str) -> Iterator[str]:
    for name, member in tree.items():
        start = _yaml_name(name)
        start = f"{indent}{start}\n{indent}:" if start[0] == "?" else f"{indent}{start}:"
        if isinstance(member, str):
            yield f"{start} {member}"
        else:
            yield start
            yield from _yaml_lines(member, f"{indent}  ")
