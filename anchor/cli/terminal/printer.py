"""Writes lines to standard output, in color on a terminal."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

from anchor.cli.terminal.streams import write_unescaped
from anchor.conventions.text import printable_lines

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.reports.lines import Line


_CHUNK_CHARACTERS = 1 << 16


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
