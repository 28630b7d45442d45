"""Reads JSON incrementally, so that a file may be larger than memory."""

from __future__ import annotations

import codecs
import json
import re
from collections import deque
from typing import TYPE_CHECKING, Any

from anchor.formats.text import ImportFormatError

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator


MAX_ELEMENT_CHARACTERS = 32 << 20
"""Exceeds the size of the largest value in any encoding."""

_LONGEST_LITERAL = len("-Infinity") + 3
_decode = json.JSONDecoder().raw_decode


class JsonReader:
    """An incremental JSON reader that buffers only part of the input."""

    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._chunks = iter(chunks)
        self._decoder = codecs.getincrementaldecoder("utf-8")()
        self._text = ""
        self._offset = 0
        self._at_eof = False
        self._is_valid_utf8 = True  # False if invalid UTF-8 follows the buffered text
        # The position of the buffered text in the file.
        self._lines_before = 0
        self._characters_before = 0

    def peek(self) -> str:
        """Skip whitespace and return the next character without consuming it; "" at the end."""
        while True:
            while self._offset < len(self._text):
                character = self._text[self._offset]
                if not character.isspace() and character != "\ufeff":  # BOM of a concatenated file
                    return character
                self._offset += 1
            if self._at_eof and self._is_valid_utf8:
                return ""
            self._read_more()

    def starts_with(self, pattern: re.Pattern[str]) -> bool:
        """Return whether the upcoming text matches the pattern."""
        while len(self._text) - self._offset < 100 and not self._at_eof:
            self._read_more()
        return bool(pattern.match(self._text, self._offset))

    def expect(self, expected: str) -> str:
        """Consume and return the next character, which must be one of ``expected``."""
        character = self.peek()
        if not character:
            raise self._error("unexpected end of file", self._offset)
        if character not in expected:
            raise self._error(f"expected {' or '.join(expected)}", self._offset)
        self._offset += 1
        return character

    def array(self) -> Iterator[Any]:
        """Consume an array and yield its elements."""
        self.expect("[")
        if self.peek() == "]":
            self.expect("]")
            return
        end = ","
        while end == ",":
            yield self.value()
            end = self.expect(",]")

    def members(self) -> Iterator[tuple[Any, Any]]:
        """Consume an object that is not empty, and yield its names and values.

        An array is yielded as an iterator, which is valid until the next member is requested.
        """
        self.expect("{")
        end = ","
        while end == ",":
            name = self.value()
            self.expect(":")
            if self.peek() == "[":
                elements = self.array()
                yield name, elements
                deque(elements, maxlen=0)
            else:
                yield name, self.value()
            end = self.expect(",}")

    def value(self) -> Any:  # noqa: ANN401 - any JSON value
        """Consume and return a value."""
        self.peek()
        while True:
            try:
                value, end = _decode(self._text, self._offset)
            except json.JSONDecodeError as error:
                is_complete = self._at_eof and self._is_valid_utf8
                if is_complete or not self._may_be_incomplete(error):
                    # the position comes first instead
                    message = re.sub("( starting)? at$", "", error.msg)
                    raise self._error(f"invalid JSON: {message}", error.pos) from None
            except (ValueError, RecursionError) as error:
                raise self._error(str(error), self._offset) from None
            else:
                # a number could continue in the next chunk
                if end < len(self._text) or self._at_eof:
                    self._offset = end
                    return value
            if len(self._text) - self._offset > MAX_ELEMENT_CHARACTERS:
                raise self._error("this element exceeds the maximum value size", self._offset)
            self._read_more()

    def _may_be_incomplete(self, error: json.JSONDecodeError) -> bool:
        """Return whether the error may be caused only by input that has not been read yet."""
        is_at_end = error.pos >= len(self._text) - _LONGEST_LITERAL
        return is_at_end or error.msg.startswith("Unterminated string")

    def _read_more(self) -> None:
        """At least double the buffer, so that a long value is reparsed only a few times."""
        if not self._is_valid_utf8:
            reason = "invalid UTF-8; save the file as UTF-8"
            raise self._error(reason, len(self._text))
        self._lines_before, self._characters_before = self._position(self._offset)
        rest = [self._text[self._offset :]]
        wanted = max(1, len(rest[0]))
        while wanted > 0 and not self._at_eof:
            chunk = next(self._chunks, b"")
            self._at_eof = not chunk
            try:
                rest.append(self._decoder.decode(chunk, self._at_eof))
            except UnicodeDecodeError as error:
                rest.append(error.object[: error.start].decode())
                self._is_valid_utf8, self._at_eof = False, True
            wanted -= len(rest[-1])
        self._text, self._offset = "".join(rest), 0

    def _position(self, offset: int) -> tuple[int, int]:
        """Return the zero-based line and column in the file of a buffer offset."""
        lines = self._text.count("\n", 0, offset)
        if not lines:
            return self._lines_before, self._characters_before + offset
        return self._lines_before + lines, offset - self._text.rfind("\n", 0, offset) - 1

    def _error(self, reason: str, offset: int) -> ImportFormatError:
        lines, characters = self._position(offset)
        return ImportFormatError(f"line {lines + 1}, character {characters + 1}: {reason}")
