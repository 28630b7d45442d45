"""Text graphics: sparklines, multi-row charts, progress bars and large numerals."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_EIGHTHS = " ▁▂▃▄▅▆▇█"

HEADROOM = 8 / 6
"""Multiply a chart's maximum by this to keep it from touching the row above."""

NUMERALS: Mapping[str, tuple[str, str, str]] = {
    "0": ("█▀█", "█ █", "█▄█"),
    "1": ("▀█ ", " █ ", "▄█▄"),
    "2": ("▀▀█", "█▀▀", "█▄▄"),
    "3": ("▀▀█", " ▀█", "▄▄█"),
    "4": ("█ █", "▀▀█", "  █"),
    "!": (" █ ", " █ ", " ▄ "),
    "?": ("▀▀█", " █▀", " ▄ "),
    "+": ("   ", "▄█▄", " ▀ "),
}
"""Glyphs three cells wide and three rows high."""


def chart(values: Sequence[float | None], rows: int, highest: float | None = None) -> list[str]:
    """Return a column chart as rows of text, top row first.

    None leaves a gap. Any positive value is visible, however small.
    """
    known = [value for value in values if value is not None]
    top = highest if highest is not None else max(known, default=0.0)
    heights = [_height(value, top, 8 * rows) for value in values]
    return [
        "".join(_EIGHTHS[min(8, max(0, height - 8 * row))] for height in heights)
        for row in reversed(range(rows))
    ]


def sparkline(values: Sequence[float | None], highest: float | None = None) -> str:
    """Return a chart of one row."""
    return chart(values, 1, highest)[0]


def _height(value: float | None, top: float, steps: int) -> int:
    if value is None or value <= 0 or top <= 0:
        return 0
    return max(1, min(steps, round(steps * value / top)))


def bar(share: float, width: int) -> tuple[str, str]:
    """Return the filled and the empty part of a bar for a share from 0 to 1."""
    filled = round(min(1.0, max(0.0, share)) * width)
    if filled == width and share < 1:
        filled -= 1  # only 100% may look full
    return "━" * filled, "─" * (width - filled)
