"""The ``log`` and ``diff`` subcommands."""

from __future__ import annotations

import json
import re
import sys
from bisect import bisect_left
from collections import Counter
from dataclasses import replace
from difflib import SequenceMatcher
from itertools import groupby
from typing import TYPE_CHECKING, NamedTuple

from anchor.api.http.key_json import bytes_field, metadata_fields
from anchor.cli.archive import open_source
from anchor.cli.commands.changes.history_start import note_archive, note_history_start
from anchor.cli.options import value_types
from anchor.cli.options.options import OWN, Option, switch
from anchor.cli.parse.subcommands import CommandLine, Subcommand
from anchor.cli.remote.history import (
    ARCHIVE_OPTIONS,
    RESTRICTED_NOTE,
    LogQuery,
    history_errors,
    point_option,
    prefix_of,
    write_lines,
)
from anchor.cli.terminal.errors import print_note
from anchor.cli.terminal.output import OK
from anchor.client import Compacted
from anchor.client.iterators import History
from anchor.conventions.points import format_time
from anchor.conventions.text import counted, printable
from anchor.reports.lines import Style, show_key

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client, Difference, Entry, HistoryChange
    from anchor.reports.lines import Line

LOG_OPTIONS = (
    point_option("since", "show the changes after this point (default: all that are retained)"),
    point_option("until", "show the changes up to this point (default: now)"),
    Option("limit", "N", value_types.integer(1, 999_999_999), OWN,
           "show only the newest N of those changes"),
)  # fmt: skip
DIFF_OPTIONS = (
    point_option("from", "the old state (required)"),
    point_option("to", "the new state (default: now)"),
)
EXACT_SWITCH = switch("exact", "treat PREFIX as one whole key")


def log(client: Client, plan: RunSubcommand) -> int:
    """Print changes, oldest first."""
    since, until, limit = map(plan.options.get, ("since", "until", "limit"))
    is_exact, with_values = "--exact" in plan.switches, "--values" in plan.switches
    with_expiring = "--no-expiring" not in plan.switches
    query = LogQuery(prefix_of(plan), is_exact, since, until, limit, with_values, with_expiring)
    with open_source(client, plan) as source:
        try:
            changes = source.log(query)
        except Compacted:
            note_archive(client)
            raise
        lists_all = with_values or _BENCH_NAME in query.prefix
        if plan.as_json:
            write_json_lines(map(change_fields, changes))
        elif not write_log(changes if lists_all else fold_bench(changes)) and sys.stdout.isatty():
            print_note(
                "no changes in this period" if since else "no changes in the retained history"
            )
    if isinstance(changes, History):  # from the cluster, not from an archive
        note_history_start(client, changes.from_revision, plan.consistency)
    return OK


def diff(client: Client, plan: RunSubcommand) -> int:
    """Print the keys that differ between two points. A terminal also gets a summary."""
    prefix, is_exact = prefix_of(plan), "--exact" in plan.switches
    differences = client.diff(
        b"" if is_exact else prefix,
        key=prefix if is_exact else None,
        from_=plan.options["from"],
        to=plan.options.get("to"),
        readable=not is_exact,
        consistency=plan.consistency,
    )
    if differences.restricted:
        print_note(RESTRICTED_NOTE)
    if plan.as_json:
        write_json_lines(map(difference_fields, differences))
        return OK
    summary = summarize(write_differences(differences))
    if sys.stdout.isatty():
        print_note(
            f"from revision {differences.from_revision} to {differences.to_revision}, {summary}"
        )
    return OK


def _check(line: CommandLine) -> Iterator[str]:
    yield from history_errors(line)
    if line.subcommand == "diff" and "from" not in line.flags.options and not line.flags.unknown:
        yield "diff: --from is required, as in --from 1h or --from 4711"
    if "--exact" in line.flags.switches and not any(line.operands):
        yield "--exact: requires a key"


SUBCOMMANDS = {
    "log": Subcommand(
        log, (0, 1),
        "Prints one line per change, oldest first: revision, local time, author, operation, key "
        "and message. With --json, each line is an object with revision, time, author, type and "
        "key.",
        options=(*LOG_OPTIONS, *ARCHIVE_OPTIONS),
        switches=(
            EXACT_SWITCH,
            switch("values", "also show how each value changed"),
            switch("no-expiring", "hide the keys with a TTL or lease, such as those of locks"),
        ),
        check=_check, is_read=True, has_prefix=True,
    ),
    "diff": Subcommand(
        diff, (0, 1),
        "Prints each key that was added, changed or removed, with a line diff of its value. With "
        "--json, each line is an object with type, key, old and new. The exit code is 0 "
        "whether or not keys differ.",
        options=DIFF_OPTIONS, switches=(EXACT_SWITCH,), check=_check, is_read=True, has_prefix=True,
    ),
}  # fmt: skip


# --------------------------------------------------------------------- log view
# Shows changes in columns: revision, local time, author, operation, key and message.

_BATCH_CHANGES, _BATCH_BYTES = 1000, 1 << 20
"""Columns are aligned within a batch, and only grow from one batch to the next."""

_TYPE_STYLES = {"put": Style.ADDED, "delete": Style.REMOVED, "expire": Style.FAINT}

_BENCH_NAME = b"anchor-bench-"
_BENCH_KEY = re.compile(rb"(?s)(.*%b[0-9a-f]{12}/)[0-9]+" % _BENCH_NAME)


def fold_bench(changes: Iterable[HistoryChange]) -> Iterator[HistoryChange]:
    """Replace consecutive, similar changes to a load test's keys with one that counts them."""

    def similarity(change: HistoryChange) -> tuple[bytes, object] | None:
        match = _BENCH_KEY.fullmatch(change.key)
        return (match[1], (change.type, change.author, change.message)) if match else None

    for shared, group in groupby(changes, similarity):
        if shared is None:
            yield from group
        else:
            yield _folded(shared[0], group)


def _folded(prefix: bytes, changes: Iterator[HistoryChange]) -> HistoryChange:
    first, count = next(changes), 1 + sum(1 for _ in changes)
    message = f"{count:,} changes below this prefix"
    return first if count == 1 else replace(first, key=prefix, message=message)


def write_log(changes: Iterable[HistoryChange]) -> int:
    """Write the changes, and the diffs of any values that they have. Returns their number."""
    table, count = _Table(), 0
    for batch in _batches(changes):
        write_lines(table.lines(batch))
        count += len(batch)
    return count


def _batches(changes: Iterable[HistoryChange]) -> Iterator[list[HistoryChange]]:
    batch: list[HistoryChange] = []
    size_bytes = 0
    try:
        for change in changes:
            batch.append(change)
            size_bytes += sum(len(each.value) for each in (change.entry, change.previous) if each)
            if len(batch) == _BATCH_CHANGES or size_bytes >= _BATCH_BYTES:
                yield batch
                batch, size_bytes = [], 0
    except Exception:
        yield batch  # what was read before the error
        raise
    yield batch


class _Table:
    def __init__(self) -> None:
        self._widths = [0, 0, 0, len("delete")]
        self._revision = 0  # of the latest line; only a revision's first line has its message

    def lines(self, changes: list[HistoryChange]) -> Iterator[Line]:
        rows = [_cells(change) for change in changes]
        for row in rows:
            self._widths = list(map(max, self._widths, map(len, row)))
        for change, row in zip(changes, rows, strict=True):
            styles = Style.REVISION, Style.PLAIN, Style.POSITION, _TYPE_STYLES[change.type]
            cells = zip(row, self._widths, styles, strict=True)
            line = [(cell.ljust(width + 2), style) for cell, width, style in cells]
            line.append((show_key(change.key), Style.PLAIN))
            if change.message and change.revision != self._revision:
                line.append((f"  # {printable(change.message)}", Style.FAINT))
            self._revision = change.revision
            yield line
            if change.entry or change.previous:
                for each in value_lines(change.previous, change.entry):
                    yield [("    ", Style.PLAIN), *each]


def _cells(change: HistoryChange) -> tuple[str, str, str, str]:
    """The time has milliseconds and an offset, so that ``--at`` with it includes the change."""
    time = change.time.astimezone().isoformat(" ", "milliseconds") if change.time else "-"
    return str(change.revision), time, printable(change.author or "-"), change.type


# --------------------------------------------------------------------- json lines
# Writes changes and differences as JSON lines, with the fields of ``/history`` and ``/diff``.


def write_json_lines(documents: Iterable[dict[str, object]]) -> None:
    """Write one object per line. A terminal gets ASCII, so that nothing needs another escape."""
    encode = json.JSONEncoder(ensure_ascii=sys.stdout.isatty(), separators=(",", ":")).encode
    try:
        for document in documents:
            sys.stdout.buffer.write(encode(document).encode() + b"\n")
    finally:
        sys.stdout.buffer.flush()


def change_fields(change: HistoryChange) -> dict[str, object]:
    """Return the object for a change."""
    fields: dict[str, object] = {
        "revision": change.revision,
        "time": change.time and format_time(change.time),
        "author": change.author,
        "type": change.type,
        **bytes_field("key", "key_encoding", change.key),
    }
    if change.message:
        fields["message"] = change.message
    if change.run:
        fields["run"] = change.run
    if change.entry is not None:
        fields |= _entry_fields(change.entry)
    if change.previous is not None:
        fields["previous"] = _entry_fields(change.previous)
    return fields


def difference_fields(difference: Difference) -> dict[str, object]:
    """Return the object for a difference."""
    return {
        "type": difference.type,
        **bytes_field("key", "key_encoding", difference.key),
        "old": difference.old and _entry_fields(difference.old),
        "new": difference.new and _entry_fields(difference.new),
    }


def _entry_fields(entry: Entry) -> dict[str, object]:
    expiry = {"expires": True} if entry.expires else {}
    return {**bytes_field("value", "encoding", entry.value), **metadata_fields(entry), **expiry}


# --------------------------------------------------------------------- diff view
# Shows how keys differ between two states: a heading for each key, and a unified diff.

_MAX_HEX_BYTES = 24


def write_differences(differences: Iterable[Difference]) -> Counter[str]:
    """Write the differences to standard output, and return how many there are of each type."""
    counts: Counter[str] = Counter()
    for difference in differences:
        counts[difference.type] += 1
        write_lines(_difference_lines(difference))
    return counts


def summarize(counts: Counter[str]) -> str:
    """Return a summary such as ``3 keys differ: 1 added, 2 changed``."""
    if not counts.total():
        return "no keys differ"
    parts = (f"{counts[each]} {each}" for each in ("added", "changed", "removed") if counts[each])
    return f"{counted(counts.total(), 'key differs', 'keys differ')}: {', '.join(parts)}"


def value_lines(before: Entry | None, after: Entry | None) -> Iterator[Line]:
    """Yield the diff of two entries' values. None stands for a key that does not exist."""
    old, new = (None if each is None else each.value for each in (before, after))
    if old == new:
        yield [("\\ the value is unchanged", Style.FAINT)]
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


# --------------------------------------------------------------------- line diff
# Compares two lists of lines, in a time that stays near linear for the largest values.
#
# ``difflib`` is quadratic or worse. Large inputs are therefore first split at lines that occur once
# on each side, as in patience diff, and a part that is still too large counts as replaced.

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
    for edit in _edits(old, new):
        if groups and edit.old.start - groups[-1][-1].old.stop <= 2 * CONTEXT_LINES:
            groups[-1].append(edit)
        else:
            groups.append([edit])
    return groups


def _edits(old: Sequence[str], new: Sequence[str]) -> Iterator[Edit]:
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
