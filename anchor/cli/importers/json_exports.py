"""Converts JSON exports of other tools to JSON lines, streaming files of any size."""

from __future__ import annotations

import codecs
import json
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

ELEMENT_CHARACTERS_MAX = 32 << 20
"""Exceeds the size of the largest value in any encoding.

22=class Unreadable(Exception):  # noqa: N818
"""

_LONGEST_WORD = len("-Infinity") + 3
_OF_ETCD = re.compile(r'\{\s*"(header|kvs)"\s*:')
_decode = json.JSONDecoder().raw_decode


class Unreadable(Exception):  # noqa: N818
    """The rest of an import file cannot be read. The message has the position and the reason."""


@dataclass(slots=True)
class Leased:
    """Counts the etcd keys that had a lease. Leases are not imported."""

    count: int = 0


def elements(pieces: Iterable[bytes], leased: Leased) -> Iterator[bytes]:
    """Yield one JSON line per element of the file. Raises ImportFormatError."""
    text = _Text(pieces)
    while text.next():
        for element in _elements_of_document(text, leased):
            yield json.dumps(element).encode() + b"\n"


def _elements_of_document(text: _Text, leased: Leased) -> Iterator[Any]:
    if text.next() == "[":
        yield from map(_write_of, text.array())
    elif text.begins_with(_OF_ETCD):
        text.take("{")
        end = ","
        while end == ",":
            name = text.value()
            text.take(":")
            if name == "kvs" and text.next() == "[":
                for element in text.array():
                    leased.count += isinstance(element, dict) and bool(element.get("lease"))
                    yield _write_of_etcd(element)
            else:
                text.value()
            end = text.take(",}")
    else:
        yield _write_of(text.value())


def _write_of(element: Any) -> Any:  # noqa: ANN401 - any JSON value
    """Convert an element of a Consul export; return any other element unchanged."""
    if isinstance(element, dict):
        for key, flags, value in (("key", "flags", "value"), ("Key", "Flags", "Value")):
            if {key, flags, value} <= element.keys():
                return {"key": element[key], **_value_in_base64(element[value])}
    return element


def _write_of_etcd(element: Any) -> Any:  # noqa: ANN401 - any JSON value
    if isinstance(element, dict) and "key" in element:
        value = _value_in_base64(element.get("value"))
        return {"key": element["key"], "key_encoding": "base64", **value}
    return element


def _value_in_base64(value: Any) -> dict[str, Any]:  # noqa: ANN401 - any JSON value
    return {"value": "" if value is None else value, "encoding": "base64"}


class _Text:
    """An incremental JSON reader that buffers only part of the input."""

    def __init__(self, pieces: Iterable[bytes]) -> None:
        self._pieces = iter(pieces)
        self._decoder = codecs.getincrementaldecoder("utf-8")()
        self._text = ""
        self._at = 0
        self._ended = False
        self._is_text = True  # False if invalid UTF-8 follows the buffered text
        # The position of the buffered text in the file.
        self._lines_before = 0
        self._characters_before = 0

    def next(self) -> str:
        """Skip whitespace and return the next character without consuming it; "" at the end."""
        while True:
            while self._at < len(self._text):
                character = self._text[self._at]
                if not character.isspace() and character != "\ufeff":  # BOM of a concatenated file
                    return character
                self._at += 1
            if self._ended and self._is_text:
                return ""
            self._read_on()

    def begins_with(self, pattern: re.Pattern[str]) -> bool:
        """Return whether the upcoming text matches the pattern."""
        while len(self._text) - self._at < 100 and not self._ended:
            self._read_on()
        return bool(pattern.match(self._text, self._at))

    def take(self, expected: str) -> str:
        """Consume and return the next character, which must be one of ``expected``."""
        found = self.next()
        if not found:
            raise self._unreadable("unexpected end of file", self._at)
        if found not in expected:
            raise self._unreadable(f"expected {' or '.join(expected)}", self._at)
        self._at += 1
        return found

    def array(self) -> Iterator[Any]:
        """Consume an array and yield its elements."""
        self.take("[")
        if self.next() == "]":
            self.take("]")
            return
        end = ","
        while end == ",":
            yield self.value()
            end = self.take(",]")

    def value(self) -> Any:  # noqa: ANN401 - any JSON value
        """Consume and return a value."""
        self.next()
        while True:
            try:
                value, end = _decode(self._text, self._at)
            except json.JSONDecodeError as error:
                is_over = self._ended and self._is_text
                if is_over or not self._may_go_on(error):
                    # the position comes first instead
                    what = re.sub("( starting)? at$", "", error.msg)
                    raise self._unreadable(f"invalid JSON: {what}", error.pos) from None
            except (ValueError, RecursionError) as error:
                raise self._unreadable(str(error), self._at) from None
            else:
                # a number could continue in the next chunk
                if end < len(self._text) or self._ended:
                    self._at = end
                    return value
            if len(self._text) - self._at > ELEMENT_CHARACTERS_MAX:
                raise self._unreadable("this element exceeds the maximum value size", self._at)
            self._read_on()

    def _may_go_on(self, error: json.JSONDecodeError) -> bool:
        """Return whether the error may be caused only by input that has not been read yet."""
        is_at_end = error.pos >= len(self._text) - _LONGEST_WORD
        return is_at_end or error.msg.startswith("Unterminated string")

    def _read_on(self) -> None:
        """Read at least as much as is buffered, so that a long value is reparsed only a few times."""
        if not self._is_text:
            why = "invalid UTF-8; save the file as UTF-8"
            raise self._unreadable(why, len(self._text))
        self._lines_before, self._characters_before = self._place(self._at)
        rest = [self._text[self._at :]]
        wanted = max(1, len(rest[0]))
        while wanted > 0 and not self._ended:
            piece = next(self._pieces, b"")
            self._ended = not piece
            try:
                rest.append(self._decoder.decode(piece, self._ended))
            except UnicodeDecodeError as error:
                rest.append(error.object[: error.start].decode())
                self._is_text, self._ended = False, True
            wanted -= len(rest[-1])
        self._text, self._at = "".join(rest), 0

    def _place(self, at: int) -> tuple[int, int]:
        """Return the zero-based line and column in the file of a buffer offset."""
        lines = self._text.count("\n", 0, at)
        if not lines:
            return self._lines_before, self._characters_before + at
        return self._lines_before + lines, at - self._text.rfind("\n", 0, at) - 1

    def _unreadable(self, why: str, at: int) -> Unreadable:
        lines, characters = self._place(at)
        return Unreadable(f"line {lines + 1}, character {characters + 1}: {why}")
