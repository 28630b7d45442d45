"""Shows changes in columns: revision, local time, author, operation, key and message."""

from __future__ import annotations

import re
from dataclasses import replace
from itertools import groupby
from typing import TYPE_CHECKING

from anchor.cli.commands.changes.diff_view import entry_lines
from anchor.cli.terminal.printer import write_lines
from anchor.conventions.text import printable
from anchor.reports.lines import Style, show_key

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.client import HistoryChange
    from anchor.reports.lines import Line


_BATCH_CHANGES, _BATCH_BYTES = 1000, 1 << 20
"""Columns are aligned within a batch, and only grow from one batch to the next."""

_TYPE_STYLES = {"put": Style.ADDED, "delete": Style.REMOVED, "expire": Style.FAINT}

BENCH_NAME = b"anchor-bench-"
_BENCH_KEY = re.compile(rb"(?s)(.*%b[0-9a-f]{12}/)[0-9]+" % BENCH_NAME)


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
                for each in entry_lines(change.previous, change.entry):
                    yield [("    ", Style.PLAIN), *each]


def _cells(change: HistoryChange) -> tuple[str, str, str, str]:
    """The time has milliseconds and an offset, so that ``--at`` with it includes the change."""
    time = change.time.astimezone().isoformat(" ", "milliseconds") if change.time else "-"
    return str(change.revision), time, printable(change.author or "-"), change.type
