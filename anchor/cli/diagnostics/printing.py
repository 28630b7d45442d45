"""Writes the lines of :mod:`anchor.reports` to standard output."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.cli.history import printer

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.reports.lines import Line


def write_lines(lines: Iterable[Line]) -> None:
    """Write lines and flush them, in color on a terminal."""
    printer.write_lines(
        [(text, printer.Style(style.value)) for text, style in line] for line in lines
    )
