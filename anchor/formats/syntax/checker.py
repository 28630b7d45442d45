"""Finds syntax errors in a value, and decides which edits need a confirmation.

No object is constructed and no alias is expanded. What the checker cannot check, such as a value
that is nested too deeply, passes. No message quotes a value, which may be a secret.
"""

from __future__ import annotations

import codecs
import json
import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from anchor.formats.patterns import repeated
from anchor.formats.syntax.toml import TomlError, parse_toml
from anchor.formats.syntax.yaml_errors import NO_BREAK_SPACE, explain

if TYPE_CHECKING:
    from collections.abc import Callable

MAX_DEPTH = 64

_FORMATS = {"json": "JSON", "yaml": "YAML", "yml": "YAML", "toml": "TOML"}
_JSON_TEXT = repeated(r'[^"\\]+|\\.')
_JSON_TOKEN = re.compile(rf'(?P<string>"{_JSON_TEXT}")(?P<colon>\s*+:)?|[{{}}]')
_MERGE_TAG = "tag:yaml.org,2002:merge"
_SCALARS = {
    "a number": re.compile(rb"[-+]?(?:\d++\.?\d*+|\.\d++)(?:[eE][-+]?\d++)?"),
    "true or false": re.compile(rb"true|false", re.IGNORECASE),
}


@dataclass(frozen=True)
class ParseError:
    """A value's first syntax error. Lines and columns count characters, from 1."""

    format: str
    line: int
    column: int
    message: str

    def __str__(self) -> str:
        return f"line {self.line}, column {self.column}: {self.message}"


@dataclass(frozen=True)
class Review:
    """An edited value's error, if any. With a ``warning``, an editor asks before it saves."""

    error: ParseError | None = None
    warning: str | None = None


@dataclass
class Outline:
    """What parsing has found. A YAML file with only comments has no collection and no scalar."""

    error: ParseError | None = None
    repeated_key: ParseError | None = None
    has_collection: bool = False
    has_scalar: bool = False

    def mistake_since(self, previous: Outline) -> str | None:
        """Describe a likely mistake that parsers accept, unless the previous value had it too."""
        if self.repeated_key and not previous.repeated_key:
            return f"repeats a key: {self.repeated_key}"
        if previous.has_collection and self.has_scalar and not self.has_collection:
            return "is now a single scalar, and no longer a mapping or a list"
        return None


@dataclass
class _Collection:
    """A mapping or a list that the YAML parser has not closed yet."""

    is_mapping: bool
    nodes: int = 0
    key_offsets: dict[tuple[str, str], int] = field(default_factory=dict)  # by tag and text

    @property
    def expects_key(self) -> bool:
        return self.is_mapping and self.nodes % 2 == 0


def syntax_of(name: str) -> str | None:
    """Return the format that the suffix of a key or file names, such as ``YAML``."""
    _, dot, suffix = name.rpartition(".")
    return _FORMATS.get(suffix.lower()) if dot else None


def is_empty(value: bytes) -> bool:
    """Return whether a value has nothing but white space."""
    return not value.removeprefix(codecs.BOM_UTF8).strip()


def review_edit(key: str, previous: bytes, value: bytes) -> Review:
    """Review the replacement of ``previous``, which is empty for a new key.

    A value that did not parse before, such as a template, gets no warning. A key without a known
    suffix is JSON if it held a JSON object or array.
    """
    if is_empty(value):
        return Review(warning=None if is_empty(previous) else "the value is now empty")
    syntax = syntax_of(key)
    before = outline_of(syntax or "JSON", previous)
    if not syntax and before.has_collection:
        syntax = "JSON"
    after = outline_of(syntax, value)
    if error := after.error:
        if is_empty(previous):
            return Review(error, f"the value is not valid {syntax}: {error}")
        warning = f"the value is no longer valid {syntax}: {error}"
        return Review(error, None if before.error else warning)
    if mistake := after.mistake_since(before):
        return Review(after.repeated_key, f"the value {mistake}")
    for name, pattern in _SCALARS.items():
        if pattern.fullmatch(previous.strip()) and not pattern.fullmatch(value.strip()):
            return Review(warning=f"the value is no longer {name}")
    return Review()


def outline_of(syntax: str | None, value: bytes) -> Outline:
    """Parse a value, whose format is a result of ``syntax_of``."""
    if syntax is None:
        return Outline()
    encoding = json.detect_encoding(value)
    try:
        text = value.decode(encoding).replace("\r\n", "\n")
    except UnicodeDecodeError as error:
        before = error.object[: error.start].decode(encoding, "replace")
        message = f"found a byte that is not {encoding.upper().removesuffix('-SIG')}"
        return Outline(_error_at(before, len(before), syntax, message))
    try:
        return {"JSON": _json_outline, "YAML": _yaml_outline, "TOML": _toml_outline}[syntax](text)
    except RecursionError, ValueError:  # too deep, or an integer with thousands of digits
        return Outline()


def _error_at(text: str, offset: int, syntax: str, message: str) -> ParseError:
    before = text[:offset]
    if text.startswith("\xa0", offset):
        message = NO_BREAK_SPACE
    return ParseError(syntax, before.count("\n") + 1, len(before) - before.rfind("\n"), message)


def _repetition(text: str, first: int, offset: int, syntax: str) -> ParseError:
    line = text.count("\n", 0, first) + 1
    return _error_at(text, offset, syntax, f"this key is already on line {line}")


def _json_outline(text: str) -> Outline:
    try:
        is_collection = isinstance(json.loads(text, parse_int=str), dict | list)
    except json.JSONDecodeError as error:
        message = error.msg.removesuffix(" at").removesuffix(" starting")
        return Outline(_error_at(text, error.pos, "JSON", message))
    if is_collection:
        return Outline(repeated_key=_repeated_json_key(text), has_collection=True)
    return Outline(has_scalar=True)


def _repeated_json_key(text: str) -> ParseError | None:
    """Scan valid JSON, because the parser's hooks get no positions."""
    key_offsets: list[dict[str, int]] = []  # of each open object
    for token in _JSON_TOKEN.finditer(text):
        if token[0] == "{":
            key_offsets.append({})
        elif token[0] == "}":
            key_offsets.pop()
        elif token["colon"]:
            first = key_offsets[-1].setdefault(json.loads(token["string"]), token.start())
            if first != token.start():
                return _repetition(text, first, token.start(), "JSON")
    return None


def _toml_outline(text: str) -> Outline:
    try:
        parse_toml(text, str, MAX_DEPTH)
    except TomlError as error:
        return Outline(_error_at(text, error.offset, "TOML", error.reason))
    return Outline(has_collection=True)


def _yaml_outline(text: str) -> Outline:
    import yaml  # noqa: PLC0415 - slow to import

    try:
        return _scan_yaml(text)
    except yaml.MarkedYAMLError as error:
        return Outline(ParseError("YAML", *explain(error, text)))
    except yaml.reader.ReaderError as error:
        message = f"found the control character U+{error.character:04X}"
        return Outline(_error_at(text, text.find(chr(error.character)), "YAML", message))


def _scan_yaml(text: str) -> Outline:  # noqa: C901 - one branch for each kind of event
    import yaml  # noqa: PLC0415 - slow to import

    outline = Outline()
    resolve: Callable[..., str] = yaml.resolver.Resolver().resolve
    anchors: set[str | None] = set()
    parents = [_Collection(is_mapping=False)]  # The stream is a list of documents.
    for event in yaml.parse(text, getattr(yaml, "CBaseLoader", yaml.BaseLoader)):
        start, parent = event.start_mark.index, parents[-1]
        if isinstance(event, yaml.DocumentStartEvent):
            anchors.clear()
        elif isinstance(event, yaml.AliasEvent) and event.anchor not in anchors:
            message = "found an alias without an anchor; quote text that starts with *"
            return Outline(_error_at(text, start, "YAML", message))
        elif text.startswith("\xa0", start):  # As indentation it parses, as part of a name.
            return Outline(_error_at(text, start, "YAML", NO_BREAK_SPACE))
        elif isinstance(event, yaml.CollectionStartEvent):
            outline.has_collection = True
            parents.append(_Collection(isinstance(event, yaml.MappingStartEvent)))
        elif isinstance(event, yaml.CollectionEndEvent):
            parents.pop()
        elif isinstance(event, yaml.ScalarEvent):
            outline.has_scalar |= bool(event.value or event.style)
            if parent.expects_key and not outline.repeated_key:
                tag = event.tag or resolve(yaml.ScalarNode, event.value, event.implicit)
                first = parent.key_offsets.setdefault((tag, event.value), start)
                if first != start and tag != _MERGE_TAG:
                    outline.repeated_key = _repetition(text, first, start, "YAML")
        anchors.add(getattr(event, "anchor", None))
        parent.nodes += 1
        if len(parents) > MAX_DEPTH + 1:  # The parser takes quadratic time in the depth.
            break
    return outline
