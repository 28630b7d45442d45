"""Describes the change of a value in a plan: short values in one line, and others as a diff."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.cli.terminal.value_diff import is_text, value_lines
from anchor.conventions.text import printable_lines
from anchor.conventions.units import format_size
from anchor.reports.lines import Style, encryption_labels

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.reports.lines import Line

_MAX_SHORT_LENGTH = 32
_MAX_LINES = 20
_MAX_CHARACTERS = 4000
_INDENT = ("      ", Style.PLAIN)


def describe_values(current: bytes | None, planned: bytes | None) -> str:
    """Return ``'on' -> 'off'``, or the one value that exists. Longer values give their sizes."""
    if labels := encryption_labels(current, planned):
        return " -> ".join(filter(None, labels))
    values = [each for each in (current, planned) if each is not None]
    if all(map(_is_short, values)):
        return " -> ".join(repr(each.decode()) for each in values)
    return " -> ".join(f"({format_size(len(each))})" for each in values)


def diff_lines(current: bytes | None, planned: bytes | None, *, is_whole: bool) -> Iterator[Line]:
    """Yield the indented diff of the values for which ``describe_values`` gives only sizes."""
    if encryption_labels(current, planned) or (_is_short(current) and _is_short(planned)):
        return
    lines = value_lines(current, planned)
    for line in lines if is_whole else _abridged(lines):
        yield [_INDENT, *((printable_lines(text), style) for text, style in line)]


def _is_short(value: bytes | None) -> bool:
    return value is None or (is_text(value) and len(value.decode()) <= _MAX_SHORT_LENGTH)


def _abridged(lines: Iterable[Line]) -> Iterator[Line]:
    characters = 0
    for number, line in enumerate(lines):
        characters += sum(len(text) for text, _ in line)
        if number == _MAX_LINES or characters > _MAX_CHARACTERS:
            yield [("\\ more changes are not shown; --dry-run shows all", Style.HEADING)]
            return
        yield line
