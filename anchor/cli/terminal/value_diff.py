"""Shows how two values differ, as a unified diff, for ``diff``, ``log`` and the plans of writes.

A line that starts with a backslash is a remark. It names a difference that the other lines cannot
show, or says what they leave out.
"""

from __future__ import annotations

import re
from itertools import accumulate
from typing import TYPE_CHECKING

from anchor.cli.terminal.line_diff import CONTEXT_LINES, Edit, edits, hunks
from anchor.conventions.text import counted, printable_lines
from anchor.reports.lines import Style, encryption_labels

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.reports.lines import Line

_MAX_HEX_BYTES = 24
_WORD = re.compile(r"""[^\s,;"']+|.""", re.DOTALL)


def value_lines(old: bytes | None, new: bytes | None) -> Iterator[Line]:
    """Yield the diff of two values. None stands for a key that does not exist."""
    if old == new:
        yield [("\\ the value is unchanged", Style.FAINT)]
        return
    if labels := encryption_labels(old, new):
        yield from _edit_lines(*([each] if each else [] for each in labels), highlights=False)
        return
    old_lines, new_lines = _split(old, new), _split(new, old)
    if not (is_text(old) and is_text(new)):  # a summary matches no line of the other side
        yield from _edit_lines(old_lines, new_lines, highlights=False)
        if _is_abridged(old, new) or _is_abridged(new, old):
            yield [("\\ the later bytes are not shown; get prints a whole value", Style.FAINT)]
        return
    has_positions = bool(old_lines and new_lines) and len(old_lines) + len(new_lines) > 2
    for hunk in hunks(old_lines, new_lines):
        yield from _hunk_lines(old_lines, new_lines, hunk, has_positions=has_positions)
    if old is not None and new is not None and old.endswith(b"\n") != new.endswith(b"\n"):
        action = "added" if new.endswith(b"\n") else "removed"
        yield [(f"\\ the final newline was {action}", Style.FAINT)]


def is_text(value: bytes | None) -> bool:
    """Return False for a binary value, which has a NUL or is not UTF-8."""
    try:
        return value is None or "\0" not in value.decode()
    except UnicodeDecodeError:
        return False


def _split(value: bytes | None, other: bytes | None) -> list[str]:
    """Return the lines of a text, or one line that shows where a binary value leaves ``other``."""
    if value is None:
        return []
    if is_text(value):
        return value.decode().removesuffix("\n").split("\n")
    start = _first_shown_byte(value, other)
    end = start + _MAX_HEX_BYTES
    digits = value[start:end].hex() + ("..." if end < len(value) else "")
    position = f", from offset {start}" if start else ""
    return [f"(binary, {counted(len(value), 'byte')}{position}: {digits or 'end'})"]


def _first_shown_byte(value: bytes, other: bytes | None) -> int:
    return _common_length(value, other or b"") // _MAX_HEX_BYTES * _MAX_HEX_BYTES


def _is_abridged(value: bytes | None, other: bytes | None) -> bool:
    if value is None or is_text(value):
        return False
    return len(value) > _first_shown_byte(value, other) + _MAX_HEX_BYTES


def _hunk_lines(
    old: Sequence[str], new: Sequence[str], hunk: Sequence[Edit], *, has_positions: bool
) -> Iterator[Line]:
    first, last = hunk[0], hunk[-1]
    above, below = min(CONTEXT_LINES, first.old.start), min(CONTEXT_LINES, len(old) - last.old.stop)
    if has_positions:
        old_span = _span(first.old.start - above, last.old.stop + below)
        new_span = _span(first.new.start - above, last.new.stop + below)
        yield [(f"@@ -{old_span} +{new_span} @@", Style.POSITION)]
    position = first.old.start - above
    for edit in hunk:
        yield from ([(f" {line}", Style.PLAIN)] for line in old[position : edit.old.start])
        removed, added = old[edit.old.start : edit.old.stop], new[edit.new.start : edit.new.stop]
        yield from _edit_lines(removed, added, highlights=len(removed) == len(added))
        yield from _invisible_changes(removed, added)
        position = edit.old.stop
    yield from ([(f" {line}", Style.PLAIN)] for line in old[position : position + below])


def _span(start: int, stop: int) -> str:
    return str(start + 1) if stop == start + 1 else f"{start + 1},{stop - start}"


def _edit_lines(
    removed: Sequence[str], added: Sequence[str], *, highlights: bool
) -> Iterator[Line]:
    """Yield the lines of one edit. ``highlights`` marks what differs within each pair of lines."""
    old_spans: list[list[range]] = [[] for _ in removed]
    new_spans: list[list[range]] = [[] for _ in added]
    if highlights:
        for number, pair in enumerate(zip(removed, added, strict=True)):
            old_spans[number], new_spans[number] = _changed_parts(*pair)
    for line, spans in zip(removed, old_spans, strict=True):
        yield _highlighted("-", line, spans, Style.REMOVED, Style.REMOVED_PART)
    for line, spans in zip(added, new_spans, strict=True):
        yield _highlighted("+", line, spans, Style.ADDED, Style.ADDED_PART)


def _highlighted(sign: str, line: str, spans: list[range], style: Style, marked: Style) -> Line:
    parts: Line = []
    position = 0
    for span in spans:
        parts += (sign + line[position : span.start], style), (line[span.start : span.stop], marked)
        sign, position = "", span.stop
    return [*parts, (sign + line[position:], style)]


def _changed_parts(old: str, new: str) -> tuple[list[range], list[range]]:
    """Return where each line differs from the other, or nothing if they have little in common."""
    old_words, new_words = _WORD.findall(old), _WORD.findall(new)
    old_at, new_at = ([0, *accumulate(map(len, each))] for each in (old_words, new_words))
    old_spans, new_spans = [], []
    for edit in edits(old_words, new_words):
        old_start, old_stop = old_at[edit.old.start], old_at[edit.old.stop]
        new_start, new_stop = new_at[edit.new.start], new_at[edit.new.stop]
        start, end = _common_ends(old[old_start:old_stop], new[new_start:new_stop])
        old_spans.append(range(old_start + start, old_stop - end))
        new_spans.append(range(new_start + start, new_stop - end))
    common = len(old) - sum(map(len, old_spans))
    return (old_spans, new_spans) if 2 * common >= max(len(old), len(new)) else ([], [])


def _invisible_changes(removed: Sequence[str], added: Sequence[str]) -> Iterator[Line]:
    """Yield a remark for each line that looks like one that it replaces."""
    lookalikes = {_appearance(line): line for line in removed}
    for new in added:
        old = lookalikes.get(_appearance(new), new)
        is_reindented = (old + new).isprintable() and old.rstrip() != new.rstrip()
        if old != new and not is_reindented:
            start, end = _common_ends(old, new)
            before, after = old[start : len(old) - end], new[start : len(new) - end]
            yield [(f"\\ easy to miss: {before!r} -> {after!r}", Style.FAINT)]


def _appearance(line: str) -> str:
    """Return a line as a terminal shows it, with one space for each run of white space."""
    shown = re.sub(r"\s+", " ", printable_lines(line))
    return "".join(filter(str.isprintable, shown)).rstrip()


def _common_ends(one: str, other: str) -> tuple[int, int]:
    """Return the lengths of the common start, and of the common end of what follows it."""
    start = _common_length(one, other)
    return start, _common_length(one[start:][::-1], other[start:][::-1])


def _common_length(one: Sequence[object], other: Sequence[object]) -> int:
    unequal = (at for at, (a, b) in enumerate(zip(one, other, strict=False)) if a != b)
    return next(unequal, min(len(one), len(other)))
