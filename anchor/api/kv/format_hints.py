"""Says what somebody sent instead of lines of JSON, and how to convert it.

Only what was refused gets here, so this may look at it for as long as it likes.
"""

from __future__ import annotations

import json
import re

_CODE_PAGE = "it is not UTF-8; save the file as UTF-8"
_UTF_16 = "it is UTF-16, as Windows writes it; save the file as UTF-8"
_NO_TEXT = "it is no text; `anchor.pyz import --help` says what is taken"
OLD_MAC = "its lines end as on old Macs; save it with the line ends of Unix or Windows"
_ARRAY = "it is a JSON array; a line for each element makes it right: jq -c '.[]'"
_SPREAD = "it goes on over several lines; an object a line makes it right: jq -c ."
# To convert these takes more than a line of jq: quotes, separators in them, marks, line ends.
_ENV = (
    "it looks like a .env file; `anchor.pyz import` takes those; a value with signs like $, # or "
    '" in it belongs in single quotes'
)
_CSV = (
    "it looks like a table; `anchor.pyz import` takes those of two columns whose first line is "
    "key,value, without blanks"
)
_MAP = "it is an object of many keys; a line for each makes it right: jq -c 'to_entries[]'"
_TYPES = {int: "a number", float: "a number", bool: "true or false"}
_END_CHARACTERS = 1000  # Only the two ends of a longer line are examined.

# How files begin that are no text.
_FILES = (
    (b"\x1f\x8b", "it is compressed; unpack it with gunzip"),
    (b"PK\x03\x04", "it is a workbook or another zip file; save the table as CSV, in UTF-8"),
    (b"\x89anchor", "it is a backup; `anchor.pyz snapshot restore` takes those"),
)
# What a line looks like, and what helps; the first that fits.
_CURES = (
    (r"\[", _ARRAY),
    (r"\{\s*[\u201c\u201d\u201e\u2018\u2019']", 'JSON is written with plain double quotes: "'),
    (
        r'(?>([^"\u00a0]|"([^"\\]|\\.)*")*)\u00a0',
        "there is a no-break space; type a blank in its place",
    ),
    (r"\{[^{}]*\}\s*\{", "it has several objects; curl keeps their lines only with --data-binary"),
    (
        r'"[A-Z]\w+" : ',
        "it looks like etcdctl's fields; `anchor.pyz import` takes what -w json prints",
    ),
    (r'[{}\]],?$|"[^"]*"\s*:', _SPREAD),  # a part of what was printed for people to read
    (r"\{.*,\s*\}?$", "there is a comma too many"),
    (r"```|#|//|/\*", "JSON has neither comments nor fences; leave that line out"),
    (r"(export\s+)?[A-Za-z_][\w.-]*\s*=", _ENV),
    (r"[^{}\[\],;\t]+[,;\t]", _CSV),
    (r"[^{]", 'a line is written {"key": "a", "value": "1"}'),
)


def cure_of_text(line: bytes) -> str:
    """Say what a line is that is not JSON, and what helps; nothing if that cannot be told."""
    for beginning, cure in _FILES:
        if line.startswith(beginning):
            return cure
    if is_utf_16(line):
        return _UTF_16
    if b"\0" in line:
        return _NO_TEXT
    try:
        text = line.decode().strip()
    except UnicodeDecodeError:
        return _CODE_PAGE
    if "\r" in text:
        return OLD_MAC
    if len(text) > 2 * _END_CHARACTERS:  # The patterns take 200 bytes of memory per character.
        text = text[:_END_CHARACTERS] + text[-_END_CHARACTERS:]
    return next((cure for looks, cure in _CURES if re.match(looks, text)), "")


def is_utf_16(text: bytes) -> bool:
    """Whether it is what editors on Windows call Unicode."""
    if text.startswith((b"\xff\xfe", b"\xfe\xff")):
        return True
    # Without a mark: the other half of most characters is zero, and never two in a row.
    return 0 < len(text) <= 4 * text.count(b"\0") and b"\0\0" not in text


def cure_of_fields(fields: dict[str, object], known: set[str]) -> str:
    """Say what is wrong with the fields of an object, and what helps."""
    if "kvs" in fields:
        return "it is what etcdctl prints; `anchor.pyz import` takes the file as it is"
    if {"key", "flags", "value"} <= fields.keys():
        return "it is an export of Consul; `anchor.pyz import` takes the file as it is"
    if _is_map(fields):
        return _MAP
    if unknown := sorted(fields.keys() - known):
        return f"there is no field {json.dumps(unknown[0][:40])}"
    if missing := sorted({"key", "value"} - fields.keys() if "delete" not in fields else ()):
        return f"there is no {json.dumps(missing[0])}"
    wrong = ((name, value) for name, value in fields.items() if not isinstance(value, str))
    return next((_cure_of_value(name, value) for name, value in wrong), "")


def _is_map(fields: dict[str, object]) -> bool:
    """Whether its names are keys: none of them means anything here."""
    names = {name.lower() for name in fields}
    is_plain = all(isinstance(value, str | int | float) for value in fields.values())
    return bool(names) and is_plain and names.isdisjoint({"key", "value", "delete"})


def _cure_of_value(name: str, value: object) -> str:
    if value is None:
        return f'"{name}" is null, and has to be text; an empty one is ""'
    what = _TYPES.get(type(value), "an object or a list")
    return (
        f"\"{name}\" is {what}, and has to be text: jq -c '.{name} |= tostring' "
        "(from jq 1.7 on; older ones round large numbers)"
    )
