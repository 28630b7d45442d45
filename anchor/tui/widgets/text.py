"""Escapes, measures and clips text for a terminal, and formats numbers."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING

from wcwidth import wcwidth  # asciimatics uses it too, and the widths must agree

if TYPE_CHECKING:
    from collections.abc import Iterator

UNKNOWN = "\N{EN DASH}"
"""The placeholder for an unknown value."""

_SIZE_UNITS = ("B", "KiB", "MiB", "GiB", "TiB", "PiB")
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


def format_size(size_bytes: float | None) -> str:
    """Format a size: ``512 B``, ``1.5 MiB``, ``120 GiB``."""
    if size_bytes is None:
        return UNKNOWN
    unit = 0
    while size_bytes >= 1000 and unit < len(_SIZE_UNITS) - 1:
        size_bytes, unit = size_bytes / 1024, unit + 1
    exact = unit > 0 and size_bytes < 99.95
    return f"{size_bytes:.{1 if exact else 0}f} {_SIZE_UNITS[unit]}"


def format_latency(duration_ms: float | None) -> str:
    """Format a latency: ``0.35 ms``, ``4.2 ms``, ``120 ms``, ``2.5 s``."""
    if duration_ms is None:
        return UNKNOWN
    if duration_ms >= 999.5:
        return (
            f"{duration_ms / 1000:.1f} s"
            if duration_ms < 99_500
            else format_duration(duration_ms / 1000)
        )
    digits = 0 if duration_ms >= 99.95 else 1 if duration_ms >= 0.995 else 2
    return f"{duration_ms:.{digits}f} ms"


def format_duration(seconds: float | None) -> str:
    """Format a duration in one unit: ``12 s``, ``4 min``, ``5 h``, ``3 days``."""
    if seconds is None:
        return UNKNOWN
    whole = max(0, int(seconds))
    if whole < 100:
        return f"{whole} s"
    if whole < 100 * 60:
        return f"{whole // 60} min"
    if whole < 48 * 3600:
        return f"{whole // 3600} h"
    return f"{whole // 86400} days"
