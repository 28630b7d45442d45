"""Escapes, measures and clips text for a terminal, and formats numbers."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING

from wcwidth import wcwidth

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

UNKNOWN = "\N{EN DASH}"
"""The placeholder for an unknown value."""

_ESCAPES = {"\n": "\\n", "\r": "\\r", "\t": "\\t"}


def escape(text: str) -> str:
    """Escape control characters, direction overrides and other unprintable characters."""
    return text if text.isprintable() else "".join(map(_escape_character, text))


def _escape_character(character: str) -> str:
    if character.isprintable():
        return character
    if character in _ESCAPES:
        return _ESCAPES[character]
    code = ord(character)
    if 0xDC80 <= code <= 0xDCFF:  # a byte that was not UTF-8 (PEP 383)
        code -= 0xDC00
    return f"\\x{code:02x}" if code < 0x100 else f"\\u{code:04x}"


def cells_of(text: str) -> Iterator[tuple[str, int]]:
    """Yield each visible character with its width in cells, which is 1 or 2."""
    if text.isascii():
        return ((character, 1) for character in text)
    return ((character, width) for character in text if (width := _width(character)) > 0)


@functools.lru_cache(4096)
def _width(character: str) -> int:
    return wcwidth(character)


def width_of(text: str) -> int:
    """Return the width of text in cells."""
    return len(text) if text.isascii() else sum(width for _, width in cells_of(text))


def clip(text: str, width: int) -> str:
    """Escape text and truncate it to ``width`` cells, ending with an ellipsis if cut."""
    text = escape(text)
    if width_of(text) <= width:
        return text
    kept, used = [], 0
    for character, cells in cells_of(text):
        if used + cells > width - 1:
            break
        kept.append(character)
        used += cells
    return "".join(kept) + "…" if width > 0 else ""


def format_count(number: float | None) -> str:
    """Format an integer: ``1,234,567``."""
    return UNKNOWN if number is None else f"{number:,.0f}"


def at_revision(text: str, revision: int) -> str:
    """Append a write's revision if it is known, without separators, as ``undo`` takes it."""
    return f"{text} at revision {revision}" if revision else text


def or_unknown(formatter: Callable[[float], str], number: float | None) -> str:
    """Format a number that a node may not have reported."""
    return UNKNOWN if number is None else formatter(number)
