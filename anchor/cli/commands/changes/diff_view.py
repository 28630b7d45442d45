"""Shows how keys differ between two states: a heading for each key, and a unified diff."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from anchor.cli.commands.changes.line_diff import CONTEXT_LINES, Edit, hunks
from anchor.cli.terminal.printer import write_lines
from anchor.conventions.text import counted, is_encrypted
from anchor.reports.lines import Style, encryption_labels, show_key

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from anchor.client import Difference, Entry
    from anchor.reports.lines import Line


_MAX_HEX_BYTES = 24


def write_differences(differences: Iterable[Difference]) -> Counter[str]:
    """Write the differences to standard output, and return how many there are of each type."""
    counts: Counter[str] = Counter()
    for difference in differences:
        counts[difference.type] += 1
        write_lines(_difference_lines(difference))
    return counts


def write_comparison(
    differences: Iterable[Difference], first: bytes, second: bytes
) -> Counter[str]:
    """Write the differences between two prefixes, and return how many there are of each kind."""
    counts: Counter[str] = Counter()
    titles = f"--- {show_key(first)}", f"+++ {show_key(second)}"
    kinds = {
        "removed": f"only in {show_key(first)}",
        "added": f"only in {show_key(second)}",
        "changed": "different",
    }
    for difference in differences:
        if not counts:
            write_lines([(title, Style.HEADING)] for title in titles)
        old, new = difference.old, difference.new
        kind, lines = kinds[difference.type], value_lines(old, new)
        if old and new and is_encrypted(old.value) and is_encrypted(new.value):
            # Two encryptions of one secret differ, so the ciphertexts show nothing.
            kind, lines = "encrypted in both", iter(())
        counts[kind] += 1
        heading = [(f"{kind}: {show_key(difference.key)}", Style.HEADING)]
        expiring = (each.key for each in (old, new) if each and each.expires)
        heading += ((f" ({show_key(key)} expires)", Style.FAINT) for key in expiring)
        write_lines([heading, *lines])
    return counts


def summarize(counts: Counter[str]) -> str:
    """Return a summary such as ``3 keys differ: 1 added, 2 changed``."""
    if not counts.total():
        return "no keys differ"
    parts = (f"{count} {kind}" for kind, count in sorted(counts.items()))
    return f"{counted(counts.total(), 'key differs', 'keys differ')}: {', '.join(parts)}"


def value_lines(before: Entry | None, after: Entry | None) -> Iterator[Line]:
    """Yield the diff of two entries' values. None stands for a key that does not exist."""
    old, new = (None if each is None else each.value for each in (before, after))
    if old == new:
        yield [("\\ the value is unchanged", Style.FAINT)]
        return
    if labels := encryption_labels(old, new):
        yield from _edit_lines(*([each] if each else [] for each in labels), highlights=False)
        return
    old_lines, new_lines = _split(old, new), _split(new, old)
    if not (_is_text(old) and _is_text(new)):  # a summary matches no line of the other side
        yield from _edit_lines(old_lines, new_lines, highlights=False)
        return
    has_positions = bool(old_lines and new_lines) and len(old_lines) + len(new_lines) > 2
    for hunk in hunks(old_lines, new_lines):
        yield from _hunk_lines(old_lines, new_lines, hunk, has_positions=has_positions)
    if old is not None and new is not None and old.endswith(b"\n") != new.endswith(b"\n"):
        action = "added" if new.endswith(b"\n") else "removed"
        yield [(f"\\ the final newline was {action}", Style.FAINT)]


def _difference_lines(difference: Difference) -> Iterator[Line]:
    before, after = difference.old, difference.new
    heading = [(f"{difference.type} {show_key(difference.key)}", Style.HEADING)]
    if after is not None and after.expires:
        heading.append((" (expires)", Style.FAINT))
    elif before is not None and before.expires:
        remark = "had a TTL or lease" if after is None else "no longer expires"
        heading.append((f" ({remark})", Style.FAINT))
    yield heading
    yield from value_lines(before, after)


def _is_text(value: bytes | None) -> bool:
    try:
        return value is None or "\0" not in value.decode()
    except UnicodeDecodeError:
        return False


def _split(value: bytes | None, other: bytes | None) -> list[str]:
    """Return the lines of a text, or one line that shows where a binary value leaves ``other``."""
    if value is None:
        return []
    if _is_text(value):
        return value.decode().removesuffix("\n").split("\n")
    start = _common_length(value, other or b"") // _MAX_HEX_BYTES * _MAX_HEX_BYTES
    end = start + _MAX_HEX_BYTES
    digits = value[start:end].hex() + ("..." if end < len(value) else "")
    position = f", from offset {start}" if start else ""
    return [f"(binary, {counted(len(value), 'byte')}{position}: {digits or 'end'})"]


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
        position = edit.old.stop
    yield from ([(f" {line}", Style.PLAIN)] for line in old[position : position + below])


def _span(start: int, stop: int) -> str:
    return str(start + 1) if stop == start + 1 else f"{start + 1},{stop - start}"


def _edit_lines(
    removed: Sequence[str], added: Sequence[str], *, highlights: bool
) -> Iterator[Line]:
    """Yield the lines of one edit. ``highlights`` marks what differs within each pair of lines."""
    sides = (
        ("-", removed, added, Style.REMOVED, Style.REMOVED_PART),
        ("+", added, removed, Style.ADDED, Style.ADDED_PART),
    )
    for sign, lines, others, style, part_style in sides:
        for number, line in enumerate(lines):
            start, stop = _changed_part(line, others[number]) if highlights else (0, 0)
            parts = sign + line[:start], line[start:stop], line[stop:]
            yield list(zip(parts, (style, part_style, style), strict=True))


def _changed_part(line: str, other: str) -> tuple[int, int]:
    """Return the part of a line between the start and the end that it shares with ``other``.

    The part is empty if the lines have too little in common for it to help.
    """
    start = _common_length(line, other)
    end = _common_length(line[start:][::-1], other[start:][::-1])
    return (start, len(line) - end) if 2 * (start + end) >= max(len(line), len(other)) else (0, 0)


def _common_length(one: Sequence[object], other: Sequence[object]) -> int:
    unequal = (at for at, (a, b) in enumerate(zip(one, other, strict=False)) if a != b)
    return next(unequal, min(len(one), len(other)))
