"""Shows how keys differ between two states: a heading for each key, and a unified diff."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from anchor.cli.terminal.printer import write_lines
from anchor.cli.terminal.value_diff import value_lines
from anchor.conventions.text import counted
from anchor.reports.lines import Style, show_key

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.client import Difference, Entry
    from anchor.reports.lines import Line


def write_differences(differences: Iterable[Difference]) -> Counter[str]:
    """Write the differences to standard output, and return how many there are of each type."""
    counts: Counter[str] = Counter()
    for difference in differences:
        counts[difference.type] += 1
        write_lines(_difference_lines(difference))
    return counts


def write_comparison(
    differences: Iterable[tuple[Difference, bool]], first: bytes, second: bytes
) -> Counter[str]:
    """Write the differences between two prefixes, and return how many there are of each kind.

    Each comes with whether it is certain. The others are secrets, which are named but not counted.
    """
    counts: Counter[str] = Counter()
    titles = f"--- {show_key(first)}", f"+++ {show_key(second)}"
    kinds = {
        "removed": f"only in {show_key(first)}",
        "added": f"only in {show_key(second)}",
        "changed": "different",
    }
    for number, (difference, is_certain) in enumerate(differences):
        if not number:
            write_lines([(title, Style.HEADING)] for title in titles)
        old, new = difference.old, difference.new
        kind, lines = kinds[difference.type], entry_lines(old, new)
        if is_certain:
            counts[kind] += 1
        else:
            kind, lines = "encrypted in both", iter(())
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


def _difference_lines(difference: Difference) -> Iterator[Line]:
    before, after = difference.old, difference.new
    heading = [(f"{difference.type} {show_key(difference.key)}", Style.HEADING)]
    if after is not None and after.expires:
        heading.append((" (expires)", Style.FAINT))
    elif before is not None and before.expires:
        remark = "had a TTL or lease" if after is None else "no longer expires"
        heading.append((f" ({remark})", Style.FAINT))
    yield heading
    yield from entry_lines(before, after)


def entry_lines(before: Entry | None, after: Entry | None) -> Iterator[Line]:
    """Yield the diff of two entries' values. None stands for a key that does not exist."""
    return value_lines(*(None if each is None else each.value for each in (before, after)))
