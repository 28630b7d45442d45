"""JSON that other tools wrote, however long, as a line for each element."""

from __future__ import annotations

import codecs
import json
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

ELEMENT_CHARACTERS_MAX = 32 << 20
"""More than the largest value has, however it is written."""

_LONGEST_WORD = len("-Infinity") + 3
_OF_ETCD = re.compile(r'\{\s*"(header|kvs)"\s*:')
_decode = json.JSONDecoder().raw_decode


class Unreadable(Exception):  # noqa: N818 - says what the file is
    """The file cannot be read from here on; says where, and why."""


@dataclass(slots=True)
class Leased:
    """Counts keys of etcd that would have ended with a lease: leases are not brought along."""

    count: int = 0


def elements(pieces: Iterable[bytes], leased: Leased) -> Iterator[bytes]:
    """Give a line for each element of all that is in a file; raises Unreadable."""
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


def _write_of(element: Any) -> Any:  # noqa: ANN401 - whatever is in there
    """Give what the line says for one element; itself, if that is not known."""
    if isinstance(element, dict):
        for key, flags, value in (("key", "flags", "value"), ("Key", "Flags", "Value")):
            if {key, flags, value} <= element.keys():
                return {"key": element[key], **_value_in_base64(element[value])}
    return element


def _write_of_etcd(element: Any) -> Any:  # noqa: ANN401 - the same
    if isinstance(element, dict) and "key" in element:
        value = _value_in_base64(element.get("value"))
        return {"key": element["key"], "key_encoding": "base64", **value}
    return element


def _value_in_base64(value: Any) -> dict[str, Any]:  # noqa: ANN401 - the same
    return {"value": "" if value is None else value, "encoding": "base64"}


class _Text:
    """JSON of which only a part is there at a time."""

    def __init__(self, pieces: Iterable[bytes]) -> None:
        self._pieces = iter(pieces)
        self._decoder = codecs.getincrementaldecoder("utf-8")()
        self._text = ""
        self._at = 0
        self._ended = False
        self._is_text = True  # until what is behind that which is there turns out to be none
        # Where the text that is there begins in the file.
        self._lines_before = 0
        self._characters_before = 0

    def next(self) -> str:
        """Go to the next character that is no blank, and give it; nothing at the end."""
        while True:
            while self._at < len(self._text):
                character = self._text[self._at]
                if not character.isspace() and character != "\ufeff":  # the mark of a next file
                    return character
                self._at += 1
            if self._ended and self._is_text:
                return ""
            self._read_on()

    def begins_with(self, pattern: re.Pattern[str]) -> bool:
        """Whether what comes next looks so."""
        while len(self._text) - self._at < 100 and not self._ended:
            self._read_on()
        return bool(pattern.match(self._text, self._at))

    def take(self, expected: str) -> str:
        """Go past one of these characters, and give it."""
        found = self.next()
        if not found:
            raise self._unreadable("the file ends in the middle", self._at)
        if found not in expected:
            raise self._unreadable(f"there is no {' or '.join(expected)}", self._at)
        self._at += 1
        return found

    def array(self) -> Iterator[Any]:
        """Go past an array, and give its elements."""
        self.take("[")
        if self.next() == "]":
            self.take("]")
            return
        end = ","
        while end == ",":
            yield self.value()
            end = self.take(",]")

    def value(self) -> Any:  # noqa: ANN401 - it is JSON
        """Go past a value, and give it."""
        self.next()
        while True:
            try:
                value, end = _decode(self._text, self._at)
            except json.JSONDecodeError as error:
                is_over = self._ended and self._is_text
                if is_over or not self._may_go_on(error):
                    what = re.sub("( starting)? at$", "", error.msg)  # that is said in front
                    raise self._unreadable(f"it is not JSON: {what}", error.pos) from None
            except (ValueError, RecursionError) as error:
                raise self._unreadable(str(error), self._at) from None
            else:
                if end < len(self._text) or self._ended:  # else a number may go on
                    self._at = end
                    return value
            if len(self._text) - self._at > ELEMENT_CHARACTERS_MAX:
                raise self._unreadable("what begins here is larger than any value", self._at)
            self._read_on()

    def _may_go_on(self, error: json.JSONDecodeError) -> bool:
        """Whether it may only be wrong because the rest is not there yet."""
        is_at_end = error.pos >= len(self._text) - _LONGEST_WORD
        return is_at_end or error.msg.startswith("Unterminated string")

    def _read_on(self) -> None:
        """Read as much again as there is, so that a long value is not looked at too often."""
        if not self._is_text:
            why = "here is text that is not UTF-8; save the file as UTF-8"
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
        """Count the lines before, and the characters before on the same line."""
        lines = self._text.count("\n", 0, at)
        if not lines:
            return self._lines_before, self._characters_before + at
        return self._lines_before + lines, at - self._text.rfind("\n", 0, at) - 1

    def _unreadable(self, why: str, at: int) -> Unreadable:
        lines, characters = self._place(at)
        return Unreadable(f"line {lines + 1}, character {characters + 1}: {why}")
