"""Finds syntax errors in a value, and decides which edits need a confirmation.

Only syntax is checked: no tag is resolved and no alias is expanded. What the checker cannot check,
such as a value that is nested too deeply, passes. No message quotes a value, which may be a secret.
"""

from __future__ import annotations

import codecs
import json
import re
from dataclasses import dataclass

from anchor.syntax.toml import TomlError, parse_toml
from anchor.syntax.yaml_errors import NO_BREAK_SPACE, explain

MAX_DEPTH = 64

_FORMATS = {"json": "JSON", "yaml": "YAML", "yml": "YAML", "toml": "TOML"}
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
    if not syntax and previous.lstrip()[:1] in {b"{", b"["} and not find_error("JSON", previous):
        syntax = "JSON"
    if error := find_error(syntax, value):
        if is_empty(previous):
            return Review(error, f"the value is not valid {syntax}: {error}")
        if find_error(syntax, previous):
            return Review(error)
        return Review(error, f"the value is no longer valid {syntax}: {error}")
    for name, pattern in _SCALARS.items():
        if pattern.fullmatch(previous.strip()) and not pattern.fullmatch(value.strip()):
            return Review(warning=f"the value is no longer {name}")
    return Review()


def find_error(syntax: str | None, value: bytes) -> ParseError | None:
    """Return the first error in a value, whose format is a result of ``syntax_of``."""
    if syntax is None:
        return None
    is_utf_16 = value.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    encoding, value = "UTF-16" if is_utf_16 else "UTF-8", value.removeprefix(codecs.BOM_UTF8)
    try:
        text = value.decode(encoding).replace("\r\n", "\n")
    except UnicodeDecodeError as error:
        before = value[: error.start].decode(encoding, "replace")
        return _error_at(before, len(before), syntax, f"found a byte that is not {encoding}")
    try:
        return {"JSON": _json_error, "YAML": _yaml_error, "TOML": _toml_error}[syntax](text)
    except (RecursionError, ValueError):  # too deep, or an integer with thousands of digits
        return None


def _error_at(text: str, offset: int, syntax: str, message: str) -> ParseError:
    before = text[:offset]
    if text.startswith("\xa0", offset):
        message = NO_BREAK_SPACE
    return ParseError(syntax, before.count("\n") + 1, len(before) - before.rfind("\n"), message)


def _json_error(text: str) -> ParseError | None:
    try:
        json.loads(text, parse_int=str)
    except json.JSONDecodeError as error:
        message = error.msg.removesuffix(" at").removesuffix(" starting")
        return _error_at(text, error.pos, "JSON", message)
    return None


def _toml_error(text: str) -> ParseError | None:
    try:
        parse_toml(text, str, MAX_DEPTH)
    except TomlError as error:
        return _error_at(text, error.offset, "TOML", error.reason)
    return None


def _yaml_error(text: str) -> ParseError | None:
    import yaml  # noqa: PLC0415 - slow to import

    anchors: set[str | None] = set()
    depth = 0
    try:
        for event in yaml.parse(text, getattr(yaml, "CBaseLoader", yaml.BaseLoader)):
            start = event.start_mark.index
            if isinstance(event, yaml.DocumentStartEvent):
                anchors.clear()
            elif isinstance(event, yaml.AliasEvent) and event.anchor not in anchors:
                message = "found an alias without an anchor; quote text that starts with *"
                return _error_at(text, start, "YAML", message)
            elif text.startswith("\xa0", start):  # As indentation it parses, as part of a name.
                return _error_at(text, start, "YAML", NO_BREAK_SPACE)
            anchors.add(getattr(event, "anchor", None))
            depth += isinstance(event, yaml.CollectionStartEvent)
            depth -= isinstance(event, yaml.CollectionEndEvent)
            if depth > MAX_DEPTH:  # The parser takes quadratic time in the depth.
                break
    except yaml.MarkedYAMLError as error:
        return ParseError("YAML", *explain(error, text))
    except yaml.reader.ReaderError as error:
        message = f"found the control character U+{error.character:04X}"
        return _error_at(text, text.find(chr(error.character)), "YAML", message)
    return None
