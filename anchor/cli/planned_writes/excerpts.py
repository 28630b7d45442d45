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
_WHOLE_VALUE_LIMITS = 20, 4000
"""The lines and characters that are shown of a value that is created or deleted."""
_EDIT_LIMITS = 400, 20_000
"""The same for a changed value, of which each line may be the one that matters."""
_MAX_UNFOLDED_LENGTH = 400
_CONTEXT_CHARACTERS = 40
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
    limits = _WHOLE_VALUE_LIMITS if current is None or planned is None else _EDIT_LIMITS
    for line in lines if is_whole else _abridged(map(_folded, lines), *limits):
        yield [_INDENT, *((printable_lines(text), style) for text, style in line)]


def _is_short(value: bytes | None) -> bool:
    return value is None or (is_text(value) and len(value.decode()) <= _MAX_SHORT_LENGTH)


def _folded(line: Line) -> Line:
    """Return a line of a diff. A long one lacks the middle of each long, unchanged part."""
    if sum(len(text) for text, _ in line) <= _MAX_UNFOLDED_LENGTH:
        return line
    has_marks = len(line) > 1
    unchanged = {Style.REMOVED, Style.ADDED} if has_marks else {Style.PLAIN}
    parts: Line = []
    for text, style in line:
        hidden = len(text) - 2 * _CONTEXT_CHARACTERS
        if style in unchanged and hidden > _CONTEXT_CHARACTERS:
            start, end = text[:_CONTEXT_CHARACTERS], text[-_CONTEXT_CHARACTERS:]
            parts += (start, style), (f" [{hidden:,} unchanged] ", Style.FAINT), (end, style)
        else:
            parts.append((text, style))
    return parts


def _abridged(lines: Iterable[Line], max_lines: int, max_characters: int) -> Iterator[Line]:
    characters = 0
    for number, line in enumerate(lines):
        characters += sum(len(text) for text, _ in line)
        if number == max_lines or characters > max_characters:
            yield [("\\ more changes are not shown; --dry-run shows all", Style.HEADING)]
            return
        yield line
