"""Recognizes import input that is not NDJSON and suggests how to convert it.

Only rejected input reaches this module, so speed is not a concern.
"""

from __future__ import annotations

import json
import re
from typing import Self

from anchor.conventions.files import is_wide


class ImportHint(str):
    """A hint for a format that ``import`` reads. ``finding`` is the part that names the format."""

    __slots__ = ("finding",)
    finding: str

    def __new__(cls, finding: str, accepted: str) -> Self:
        """``accepted`` says which files of the format ``import`` takes."""
        hint = super().__new__(cls, f"{finding}; `anchor.pyz import` takes {accepted}")
        hint.finding = finding
        return hint


_NOT_UTF_8 = "it is not UTF-8; save the file as UTF-8"
_UTF_16 = "it is UTF-16, as Windows writes it; save the file as UTF-8"
_NOT_TEXT = "it is not text; `anchor.pyz import --help` lists the accepted formats"
OLD_MAC = "it has old Mac (CR) line endings; save it with Unix or Windows line endings"
_ARRAY = "it is a JSON array; convert it to one element per line: jq -c '.[]'"
_MULTILINE = "it spans several lines; convert it to one object per line: jq -c ."
# These formats need more than a jq one-liner, because of quoting, BOMs and line endings.
_ENV = ImportHint(
    "it looks like a .env file",
    'those; a value with signs like $, # or " in it belongs in single quotes',
)
_CSV = ImportHint("it looks like a table", "those whose header has the columns key and value")
_MAP = "it is an object of many keys; convert it to one key per line: jq -c 'to_entries[]'"
_TYPES = {int: "a number", float: "a number", bool: "true or false"}
_END_CHARACTERS = 1000  # Only the two ends of a longer line are examined.

# The magic numbers of binary files.
_BINARY_FORMATS = (
    (b"\x1f\x8b", "it is compressed; unpack it with gunzip"),
    (b"PK\x03\x04", "it is a workbook or another zip file; save the table as CSV, in UTF-8"),
    (b"\x89anchor", "it is a backup; `anchor.pyz snapshot restore` takes those"),
)
# Line patterns and their hints. The first match is used.
_HINTS = (
    (r"\[", _ARRAY),
    (r"\{\s*[\u201c\u201d\u201e\u2018\u2019']", 'JSON is written with plain double quotes: "'),
    (
        r'(?>([^"\u00a0]|"([^"\\]|\\.)*")*)\u00a0',
        "there is a no-break space; replace it with a normal space",
    ),
    (r"\{[^{}]*\}\s*\{", "it has several objects; curl keeps their lines only with --data-binary"),
    (
        r'"[A-Z]\w+" : ',
        ImportHint("it looks like etcdctl's fields", "what -w json prints"),
    ),
    (r'[{}\]],?$|"[^"]*"\s*:', _MULTILINE),  # part of pretty-printed JSON
    (r"\{.*,\s*\}?$", "there is a trailing comma"),
    (r"```|#|//|/\*", "JSON has neither comments nor fences; leave that line out"),
    (r"(export\s+)?[A-Za-z_][\w.-]*\s*=", _ENV),
    (r"[^{}\[\],;\t]+[,;\t]", _CSV),
    (r"[^{]", 'a line is written {"key": "a", "value": "1"}'),
)


def hint_for_text(line: bytes) -> str:
    """Return a hint for a line that is not JSON, or "" if its format is not recognized."""
    for magic, hint in _BINARY_FORMATS:
        if line.startswith(magic):
            return hint
    if is_wide(line) and b"\0\0\0" not in line:
        return _UTF_16
    if b"\0" in line:
        return _NOT_TEXT
    try:
        text = line.decode().strip()
    except UnicodeDecodeError:
        return _NOT_UTF_8
    if "\r" in text:
        return OLD_MAC
    if len(text) > 2 * _END_CHARACTERS:  # The patterns take 200 bytes of memory per character.
        text = text[:_END_CHARACTERS] + text[-_END_CHARACTERS:]
    return next((hint for pattern, hint in _HINTS if re.match(pattern, text)), "")


def hint_for_fields(fields: dict[str, object], known: set[str]) -> str:
    """Return a hint for a JSON object that has the wrong fields."""
    if "kvs" in fields:
        return ImportHint("it is what etcdctl prints", "the file as it is")
    if {"key", "flags", "value"} <= fields.keys():
        return ImportHint("it is an export of Consul", "the file as it is")
    if _is_map(fields):
        return _MAP
    if unknown := sorted(fields.keys() - known):
        return f"there is no field {json.dumps(unknown[0][:40])}"
    if missing := sorted({"key", "value"} - fields.keys() if "delete" not in fields else ()):
        return f"there is no {json.dumps(missing[0])}"
    wrong = ((name, value) for name, value in fields.items() if not isinstance(value, str))
    return next((_hint_for_value(name, value) for name, value in wrong), "")


def _is_map(fields: dict[str, object]) -> bool:
    """Return whether the object maps keys to values instead of using the import fields."""
    names = {name.lower() for name in fields}
    is_scalar = all(isinstance(value, str | int | float) for value in fields.values())
    return bool(names) and is_scalar and names.isdisjoint({"key", "value", "delete"})


def _hint_for_value(name: str, value: object) -> str:
    if value is None:
        return f'"{name}" is null, and has to be text; an empty one is ""'
    type_name = _TYPES.get(type(value), "an object or a list")
    return (
        f"\"{name}\" is {type_name}, and has to be text: jq -c '.{name} |= tostring' "
        "(from jq 1.7 on; older ones round large numbers)"
    )
