"""Formats the document of ``GET /top`` as lines without control characters."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.text import counted, printable
from anchor.conventions.units import format_size
from anchor.reports.lines import Style, bytes_of, show_key

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from anchor.documents.load import (
        BusyClient,
        BusyKey,
        Counts,
        Load,
        PrefixLoad,
        Rankings,
        Watcher,
    )
    from anchor.reports.lines import Line

_LOAD_HEADINGS = ("REQ/S", "READS", "WRITES", "READ", "WRITTEN")
_ESTIMATES = "The figures are estimates, and rare keys are left out."
_RESTRICTED = "Only the keys that you may read are shown."


class _Table(NamedTuple):
    """Rows of right-aligned figures, each followed by a name."""

    headings: Sequence[str]
    rows: list[Sequence[str]]


def format_load(
    load: Load, order: str, max_lines: int | None = None, max_rows: int | None = None
) -> list[Line]:
    """Return the summary and the tables. To fit ``max_lines``, the longest tables lose rows.

    ``max_rows`` limits each ranking.
    """

    def ranking[Row: Counts](
        title: str, rankings: Rankings[Row] | None, name: Callable[[Row], str]
    ) -> list[_Table]:
        rows = rankings["by_bytes" if order == "bytes" else "by_requests"] if rankings else []
        cells: list[Sequence[str]] = [
            (*_figures(row, load["seconds"]), name(row)) for row in rows[:max_rows]
        ]
        return [_Table((*_LOAD_HEADINGS, title), cells)] if cells else []

    summary = list(_summary(load))
    tables = [
        *ranking("KEYS", load["keys"], _key),
        *ranking("PREFIXES", load["prefixes"], _prefix),
        *ranking("CLIENTS", load["clients"], _client),
    ]
    widths = _widths(tables)
    sections = [(table, widths) for table in tables]
    if load["watchers"]:
        headings = "BEHIND", "REVISIONS", "SLOWEST WATCHERS"
        watchers = _Table(headings, [*map(_watcher, load["watchers"])])
        sections.append((watchers, _widths([watchers])))
    if max_lines is not None:
        _fit([table.rows for table, _ in sections], max_lines - len(summary) - 2 * len(sections))
    lines = summary
    for table, columns in sections:
        lines += [[], [(_aligned(table.headings, columns), Style.HEADING)]]
        lines += [_row_line(row, columns) for row in table.rows]
    if not sections:
        lines += [[], [("Nothing to list in this period.", Style.FAINT)]]
    return lines


def _summary(load: Load) -> Iterator[Line]:
    seconds, total = load["seconds"], load["total"]
    period = f"Last {max(1, round(seconds))} s on {counted(len(load['members']), 'member')}"
    if total is None:
        yield [(period, Style.HEADING)]
    else:
        requests = f"{total['requests']:,} request{'s' * (total['requests'] != 1)}"
        sizes = f"{format_size(total['read_bytes'])} read, {format_size(total['written_bytes'])}"
        figures = f": {requests} ({_rate(total['requests'] / seconds)}/s), {sizes} written"
        yield [(period, Style.HEADING), (figures, Style.PLAIN)]
    for member in load["missing"]:
        yield [(printable(f"{member['id']} is not included: {member['detail']}"), Style.REMOVED)]
    if not load["exact"]:
        yield [(_ESTIMATES, Style.FAINT)]
    if load["restricted"]:
        yield [(_RESTRICTED, Style.FAINT)]


def _rate(per_second: float) -> str:
    if 0 < per_second < 0.1:
        return "<0.1"
    return f"{per_second:.1f}" if 0 < per_second < 100 else f"{per_second:,.0f}"


def _figures(row: Counts, seconds: float) -> tuple[str, ...]:
    counts = f"{row['reads']:,}", f"{row['writes']:,}"
    sizes = format_size(row["read_bytes"]), format_size(row["written_bytes"])
    return _rate(row["requests"] / seconds), *counts, *sizes


def _key(row: BusyKey) -> str:
    marks = ("..." if row["truncated"] else "") + ("*" if row["is_prefix"] else "")
    return show_key(bytes_of(row)) + marks


def _prefix(row: PrefixLoad) -> str:
    return show_key(bytes_of(row, "prefix"))


def _client(row: BusyClient) -> str:
    address = row["client"] or "local socket"
    return printable(f"{row['user'] + ' at ' if row['user'] else ''}{address} ({row['api']})")


def _watcher(row: Watcher) -> tuple[str, str, str]:
    client = "" if row["client"] is None else f"{_client(row)} "
    name = f"{_key(row)}  {client}on {printable(row['member'])}"
    return f"{row['behind_seconds']:.1f} s", f"{row['behind_revisions']:,}", name


def _widths(tables: Sequence[_Table]) -> list[int]:
    rows = [row[:-1] for table in tables for row in (table.headings, *table.rows)]
    return [max(map(len, column)) for column in zip(*rows, strict=True)]


def _aligned(row: Sequence[str], widths: Sequence[int]) -> str:
    return "  ".join([*map(str.rjust, row[:-1], widths), row[-1]])


def _row_line(row: Sequence[str], widths: Sequence[int]) -> Line:
    return [(_aligned([*row[:-1], ""], widths), Style.PLAIN), (row[-1], Style.PLAIN)]


def _fit(tables: list[list[Sequence[str]]], max_rows: int) -> None:
    while sum(map(len, tables)) > max(max_rows, len(tables)):
        max(reversed(tables), key=len).pop()
