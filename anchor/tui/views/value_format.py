"""Formats a value for display as indented JSON, plain text or a hex dump."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from anchor.tui.text import cells_of, escape

if TYPE_CHECKING:
    from collections.abc import Iterator


FORMATS = ("JSON", "text", "hex")

MAX_DISPLAY_BYTES = 64 << 10
"""Longer values are truncated for display."""

_HEX_BYTES = 8  # per group
_MAX_INDENTED_RATIO = 32  # of the indented text's length to that of the value


def detect_format(value: bytes) -> str:
    """Return the most suitable display format for a value."""
    try:
        text = value.decode()
    except UnicodeDecodeError:
        return "hex"
    if text[:1] in {"{", "["} and _indent_json(text) is not None:
        return "JSON"
    printable = all(line.isprintable() for line in text.replace("\t", "").splitlines())
    return "text" if printable else "hex"


def format_value(value: bytes, display_format: str, width: int) -> list[str]:
    """Format a value as lines of at most ``width`` cells."""
    value = value[:MAX_DISPLAY_BYTES]
    if display_format == "hex":
        return list(_hex(value, width))
    text = value.decode(errors="backslashreplace")
    if display_format == "JSON":
        text = _indent_json(text) or text
    lines = text.replace("\t", "    ").split("\n")
    return [piece for line in lines for piece in _wrapped(escape(line), width)]


def _indent_json(text: str) -> str | None:
    """Return None unless it is JSON. Deep nesting counts as none, because its size is quadratic."""
    pieces, remaining = [], _MAX_INDENTED_RATIO * len(text)
    try:
        for piece in json.JSONEncoder(indent=2, ensure_ascii=False).iterencode(json.loads(text)):
            if (remaining := remaining - len(piece)) < 0:
                return None
            pieces.append(piece)
    except ValueError, RecursionError:
        return None
    return "".join(pieces)


def _wrapped(line: str, width: int) -> Iterator[str]:
    piece, used = "", 0
    for character, cells in cells_of(line):
        if used + cells > max(2, width):
            yield piece
            piece, used = "", 0
        piece += character
        used += cells
    yield piece


def _hex(value: bytes, width: int) -> Iterator[str]:
    """Format like ``hexdump -C``, with as many 8-byte groups per line as fit, or a part of one."""
    size = next((size for size in (_HEX_BYTES, 4, 2) if _hex_width(size, 1) <= width), 1)
    groups = 1
    while size == _HEX_BYTES and _hex_width(size, groups + 1) <= width:
        groups += 1
    step = size * groups
    for start in range(0, len(value), step):
        part = value[start : start + step]
        digits = "  ".join(
            part[offset : offset + size].hex(" ") for offset in range(0, len(part), size)
        )
        text = "".join(chr(byte) if 32 <= byte < 127 else "." for byte in part)
        yield f"{start:04x} {digits:<{groups * (3 * size + 1) - 2}} {text}"


def _hex_width(size: int, groups: int) -> int:
    """Return the width of a line. Four digits suffice for an offset below ``MAX_DISPLAY_BYTES``."""
    return 4 + groups * (4 * size + 1)
