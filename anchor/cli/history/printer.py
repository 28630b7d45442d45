"""Writes lines to standard output, in color on a terminal."""

from __future__ import annotations

import enum
import os
import sys
from typing import TYPE_CHECKING, TypeAlias

from anchor.cli.config.value_types import printable, printable_lines
from anchor.cli.stdout import write_unescaped

if TYPE_CHECKING:
    from collections.abc import Iterable

_CHUNK_CHARACTERS = 1 << 16


class Style(enum.Enum):
    """The parameters of ECMA-48's "select graphic rendition"."""

    PLAIN = ""
    HEADING = "1"
    FAINT = "2"
    REMOVED = "31"
    ADDED = "32"
    REVISION = "33"
    POSITION = "36"
    REMOVED_PART = "31;7"
    ADDED_PART = "32;7"


Line: TypeAlias = list[tuple[str, Style]]


def show_key(key: bytes) -> str:
    """Return a key as text that stays on one line."""
    return printable(key.decode(errors="surrogateescape"))


def write_lines(lines: Iterable[Line]) -> None:
    """Write lines and flush them. On a terminal, control characters in the text are escaped."""
    is_terminal = sys.stdout.isatty()
    has_color = is_terminal and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"
    encoding = sys.stdout.encoding if is_terminal else "utf-8"
    chunk: list[str] = []
    size = 0
    for line in lines:
        for text, style in line:
            shown = printable_lines(text) if is_terminal else text
            is_styled = has_color and style.value and text
            chunk.append(f"\x1b[{style.value}m{shown}\x1b[m" if is_styled else shown)
            size += len(shown)
        chunk.append("\n")
        size += 1
        if size >= _CHUNK_CHARACTERS:
            write_unescaped("".join(chunk).encode(encoding, "backslashreplace"))
            chunk, size = [], 0
    write_unescaped("".join(chunk).encode(encoding, "backslashreplace"))
