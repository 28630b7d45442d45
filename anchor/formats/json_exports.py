"""Converts the JSON exports of etcd and Consul to JSON lines, and rejects incomplete ones.

The order of an object's fields means nothing, so the field that shows an export to be incomplete
can come last. The error is then raised after all keys were yielded.
"""

from __future__ import annotations

import json
import re
from binascii import a2b_base64
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from typing import TYPE_CHECKING, Any

from anchor.client.http.responses import bytes_of
from anchor.conventions.text import printable
from anchor.formats.json_reader import JsonReader
from anchor.formats.keys import Keys
from anchor.formats.text import ImportFormatError, split_blocks

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.formats.text import Findings

type Json = Any

ETCD_START = re.compile(r'\{\s*"(header|kvs|count|more)"\s*:')

_RANGE_FIELDS = {"header", "kvs", "count", "more"}
_ETCD_KEY_FIELDS = {"key", "value", "create_revision", "mod_revision", "version", "lease"}
FIELDS = {"key", "name", "value", "delete", "key_encoding", "encoding", "ttl", "session"}
_FOREIGN_FIELD = re.compile(
    rb'"(?:flags|Flags|mod_revision|create_revision|name|(?=[a-z_]*+[A-Z])(?i:%b))"'
    % "|".join(sorted(FIELDS)).encode()
)
_SKIPPED = object()  # becomes an empty line, so that later elements keep their numbers
_EXPORT_AGAIN = "export the keys with `etcdctl get --prefix '' -w json`"


class JsonConverter:
    """Converts one file. Its iterators raise ImportFormatError.

    An element of an array that has only a key and a value is Consul's if ``arrays_in_base64``.
    Its value must then be Base64 of text, because a word such as ``true`` is valid Base64 too.
    With None, the values are text, and a file in which they all look encoded is rejected.
    """

    def __init__(
        self, findings: Findings, *, allow_empty_values: bool, arrays_in_base64: bool | None
    ) -> None:
        self._findings = findings
        self._allow_empty_values = allow_empty_values
        self._arrays_in_base64 = arrays_in_base64
        self._looks_encoded = set[bool]()  # the verdicts on such values, up to the first False
        # The current etcd export, which may consist of several pages.
        self._keys = 0
        self._has_values = False
        self._missing: int | None = None  # the keys that further pages must supply; 0 if unknown

    def documents(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        """Yield one JSON line per element of a sequence of JSON documents."""
        text = JsonReader(chunks)
        while text.peek():
            elements: Iterator[Json]
            if text.peek() == "[":
                elements = chain.from_iterable(map(self._array_element, text.array()))
            elif text.starts_with(ETCD_START):
                elements = self._etcd_response(text.members())
            else:
                elements = self._expand(text.value())
            yield from map(_encode, elements)
        self._end_etcd_export()
        if self._arrays_in_base64 is None and self._looks_encoded == {True}:
            raise ImportFormatError(
                "every value is Base64 of text, as in an export of Consul; use 'kv import' to "
                "decode the values, or pass --format jsonl to store them as they are"
            )

    def lines(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        """Yield blocks of JSON lines, in which only the lines of other programs are changed."""
        for block in split_blocks(chunks):
            if _FOREIGN_FIELD.search(block):
                yield b"".join(self._line(line) for line in block.split(b"\n")[:-1])
            else:
                yield block
        self._end_etcd_export()

    def _line(self, line: bytes) -> bytes:
        try:
            element = json.loads(line) if _FOREIGN_FIELD.search(line) else None
        except ValueError, RecursionError:
            element = None  # the validation reports it
        converted = self._convert(element)
        return line + b"\n" if converted is element else _encode(converted)

    def _array_element(self, element: Json) -> Iterator[Json]:
        """Like ``_expand``. Consul's own import does not need the field ``flags``."""
        if isinstance(element, dict) and sorted(map(str.lower, element)) == ["key", "value"]:
            fields = {name.lower(): each for name, each in element.items()}
            value = fields["value"]
            if self._arrays_in_base64:
                if isinstance(value, str) and not _is_encoded_text(value):
                    raise ImportFormatError(
                        f"the value of {printable(str(fields['key']), 100)} is not Base64 of text, "
                        "which 'kv import' expects; use 'import' to store the values as they are, "
                        'or add "flags": 0 to each element to decode binary values'
                    )
                element = fields | {"flags": 0}
            elif value and False not in self._looks_encoded:
                self._looks_encoded.add(_is_encoded_text(value))
        return self._expand(element)

    def _expand(self, element: Json) -> Iterator[Json]:
        """Yield the keys in an element, which may be a whole response."""
        if isinstance(element, str):
            raise ImportFormatError(
                "the file is a JSON list of names without values; export the values too, with "
                "`consul kv export` or `etcdctl get -w json`"
            )
        if not isinstance(element, dict) or not is_response(element):
            yield self._convert(element)
        elif "node" in element:
            yield from self._etcd_v2_response(element)
        else:
            yield from self._etcd_response(element.items())

    def _convert(self, element: Json) -> Json:
        """Convert a key of Consul or etcd, and field names such as ``Name``. Keep anything else."""
        if not isinstance(element, dict):
            return element
        for key, flags, value in (("key", "flags", "value"), ("Key", "Flags", "Value")):
            if {key, flags, value} <= element.keys():
                if str(element[key]).endswith("/") and element[value] in (None, ""):
                    self._findings.warn(
                        "Consul's folders (empty keys that end with /) were skipped"
                    )
                    return _SKIPPED
                if element[flags]:
                    self._findings.warn("Consul's flags were not imported")
                return {"key": element[key], **_base64_value(element[value])}
        has_revision = "mod_revision" in element or "create_revision" in element
        if has_revision and element.keys() <= _ETCD_KEY_FIELDS:
            return self._etcd_key(element)
        names = [name.lower() if name.lower() in FIELDS else name for name in element]
        if "key" not in names and "delete" not in names:
            names = ["key" if name == "name" else name for name in names]
        is_renamed = names != list(element) and len(set(names)) == len(names)
        return dict(zip(names, element.values(), strict=True)) if is_renamed else element

    def _etcd_key(self, element: Json) -> Json:
        self._findings.is_etcd = True
        self._keys += 1
        if not isinstance(element, dict) or "key" not in element:
            self._has_values = True  # the validation reports the real problem
            return element
        if element.get("lease") not in (None, 0, "0"):
            with suppress(ArithmeticError, TypeError, ValueError):  # the validation reports the key
                self._findings.add_leased(a2b_base64(element["key"]), int(element["lease"]))
        self._has_values |= bool(element.get("value"))
        value = _base64_value(element.get("value"))
        return {"key": element["key"], "key_encoding": "base64", **value}

    def _etcd_response(self, members: Iterable[tuple[Json, Json]]) -> Iterator[Json]:
        """Yield the keys of a range response, and then check that it is complete."""
        if self._missing is None:
            self._end_etcd_export()
        self._findings.is_etcd = True
        keys_before, count, has_more, unknown = self._keys, 0, False, None
        for name, value in members:
            if name == "kvs" and isinstance(value, Iterator | list):
                yield from map(self._etcd_key, value)
            elif name == "count" and re.fullmatch(r"[0-9]{1,19}", str(value)):
                count = int(value)  # the JSON gateway writes a string
            elif name == "more":
                has_more = bool(value)
            elif str(name) not in _RANGE_FIELDS or (name == "kvs" and value):
                unknown = printable(str(name), 40)
        keys = self._keys - keys_before
        if unknown is not None and not keys:
            raise ImportFormatError(
                f'the file looks like a response of etcd, but has "{unknown}" instead of a list of '
                f"keys; {_EXPORT_AGAIN}"
            )
        self._end_page(keys, count, has_more=has_more)

    def _end_page(self, keys: int, count: int, *, has_more: bool) -> None:
        if self._missing is not None and count != self._missing:
            self._end_etcd_export()  # this is not the next page
        if count and not keys:
            raise ImportFormatError(
                f"this etcd export has a count of {count} but no keys, as --count-only prints it; "
                "export again without --count-only"
            )
        self._missing = max(0, count - keys) if has_more else None
        if not has_more:
            if count > keys:
                self._findings.warn(f"the export was filtered: it has {keys} of {count} keys")
            self._end_etcd_export()

    def _end_etcd_export(self) -> None:
        if self._missing is not None:
            total = self._keys + self._missing if self._missing else "the"
            raise ImportFormatError(
                f'this etcd export is incomplete: it has "more": true and only {self._keys} of '
                f"{total} keys; export again without --limit"
            )
        if self._keys and not self._has_values and not self._allow_empty_values:
            raise ImportFormatError(
                "this etcd export has keys but no values, as --keys-only prints it, and would "
                "overwrite existing values with empty ones; export again without --keys-only, or "
                "pass --allow-empty-values if all values really are empty"
            )
        self._keys, self._has_values = 0, False

    def _etcd_v2_response(self, response: dict[str, Json]) -> Iterator[Json]:
        """Yield the keys of a response of etcd's v2 API, whose keys and values are plain text."""
        advice = "export the keys with GET /v2/keys/?recursive=true"
        if response["action"] != "get":
            raise ImportFormatError(f"the file is an event of etcd's v2 API; {advice}")
        self._findings.is_etcd = True
        pending = [response["node"]]
        while pending:
            node = pending.pop()
            if not isinstance(node, dict):
                yield node
            elif not node.get("dir"):
                self._findings.leased += "ttl" in node
                yield {"key": node.get("key"), "value": node.get("value")}
            elif isinstance(node.get("nodes"), list):
                pending += reversed(node["nodes"])
            elif node is not response["node"]:
                raise ImportFormatError(
                    "this export of etcd's v2 API may be incomplete: it lists no keys in the "
                    f"directory {printable(str(node.get('key')), 60)}; {advice}, and remove "
                    "directories that are really empty"
                )


def is_response(fields: dict[str, Json]) -> bool:
    """Return whether an object is a whole response of etcd, rather than one key."""
    return "kvs" in fields or "header" in fields or {"action", "node"} <= fields.keys()


def starts_with_other_names(content: bytes) -> bool:
    """Return whether the first members of a truncated object rule out a key and an export."""
    text, names = JsonReader([content]), set()
    with suppress(ImportFormatError):
        for separator in "{" + "," * 20:
            text.expect(separator)
            names.add(str(text.value()).lower())
            text.expect(":")
            text.value()
    consul = {"flags", "lockindex", "createindex", "modifyindex"}
    known = FIELDS | _RANGE_FIELDS | _ETCD_KEY_FIELDS | consul | {"action", "node"}
    return not names <= known and names.isdisjoint({"key", "kvs", "action"})


def _is_encoded_text(value: Json) -> bool:
    try:
        decoded = a2b_base64(value, strict_mode=True)
    except TypeError, ValueError:
        return False
    return "".join(decoded.decode(errors="surrogateescape").split()).isprintable()


def _base64_value(value: Json) -> dict[str, Json]:
    return {"value": "" if value is None else value, "encoding": "base64"}


def _encode(element: Json) -> bytes:
    return b"\n" if element is _SKIPPED else json.dumps(element).encode() + b"\n"


def read_export(prefix: bytes, chunks: Iterable[bytes]) -> Keys:
    """Return the keys in the JSON lines that a node has exported for a prefix."""
    keys = {}
    for fields in map(json.loads, b"".join(chunks).splitlines()):
        key = bytes_of(fields["key"], fields.get("key_encoding", "utf-8"))
        keys[key[len(prefix) :]] = bytes_of(fields["value"], fields.get("encoding", "utf-8"))
    return Keys({prefix: keys})
