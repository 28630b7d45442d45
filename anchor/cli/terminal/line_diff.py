"""Compares two lists of lines, in a time that stays near linear for the largest values.

``difflib`` is quadratic or worse. Large inputs are therefore first split at lines that occur once
on each side, as in patience diff, and a part that is still too large counts as replaced.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from difflib import SequenceMatcher
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence


CONTEXT_LINES = 3
_MAX_PAIRS = 40_000
"""The largest product of two lengths that ``difflib`` is given."""


class Edit(NamedTuple):
    """The line numbers, from 0, of some old lines and of the new ones that replace them."""

    old: range
    new: range


def hunks(old: Sequence[str], new: Sequence[str]) -> list[list[Edit]]:
    """Return the edits in order, grouped where their lines of context would touch."""
    groups: list[list[Edit]] = []
    for edit in edits(old, new):
        if groups and edit.old.start - groups[-1][-1].old.stop <= 2 * CONTEXT_LINES:
            groups[-1].append(edit)
        else:
            groups.append([edit])
    return groups


def edits(old: Sequence[str], new: Sequence[str]) -> Iterator[Edit]:
    """Yield the edits in order. The items may also be the words of two lines."""
    anchors = _unique_matches(old, new) if len(old) * len(new) > _MAX_PAIRS else []
    old_start = new_start = 0
    for old_stop, new_stop in (*anchors, (len(old), len(new))):
        yield from _edits_in(old, new, range(old_start, old_stop), range(new_start, new_stop))
        old_start, new_start = old_stop + 1, new_stop + 1


def _edits_in(old: Sequence[str], new: Sequence[str], left: range, right: range) -> Iterator[Edit]:
    while left and right and old[left[0]] == new[right[0]]:
        left, right = left[1:], right[1:]
    while left and right and old[left[-1]] == new[right[-1]]:
        left, right = left[:-1], right[:-1]
    if not 1 < len(left) * len(right) <= _MAX_PAIRS:
        if left or right:
            yield Edit(left, right)
        return
    matcher = SequenceMatcher(None, old[left.start : left.stop], new[right.start : right.stop])
    for tag, old_start, old_stop, new_start, new_stop in matcher.get_opcodes():
        if tag != "equal":
            yield Edit(left[old_start:old_stop], right[new_start:new_stop])


def _unique_matches(old: Sequence[str], new: Sequence[str]) -> list[tuple[int, int]]:
    """Return the positions of the longest common subsequence of the lines that occur once."""
    old_counts, new_counts = Counter(old), Counter(new)
    positions = {line: at for at, line in enumerate(old) if old_counts[line] == 1}
    ends: list[int] = []  # for each length, the lowest old position that ends a subsequence
    earlier: dict[int, int] = {}
    new_positions: dict[int, int] = {}
    for new_position, line in enumerate(new):
        if new_counts[line] == 1 and (position := positions.get(line)) is not None:
            length = bisect_left(ends, position)
            ends[length : length + 1] = [position]
            earlier[position] = ends[length - 1] if length else -1
            new_positions[position] = new_position
    matches = []
    position = ends[-1] if ends else -1
    while position >= 0:
        matches.append((position, new_positions[position]))
        position = earlier[position]
    return matches[::-1]
