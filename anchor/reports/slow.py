"""Formats the recent slow requests of all members, with the time of each stage."""

from __future__ import annotations

import sys
from collections import Counter
from datetime import datetime
from typing import TYPE_CHECKING, Literal

from anchor.conventions.text import printable
from anchor.reports.lines import ItemLine, Style, bytes_of, show_key

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.documents.diagnostics import SlowMember, SlowRequest, SlowRequests
    from anchor.reports.lines import Line

    type _Stage = Literal["queueing", "replication", "disk", "apply", "sending"]

_ADVICE: dict[_Stage, str] = {
    "queueing": "they waited behind other requests; 'anchor.pyz top' shows the busiest clients",
    "replication": "they waited for other members or a leader; run 'anchor.pyz doctor'",
    "disk": "they waited for their member's disk; run 'anchor.pyz doctor'",
    "apply": "they read or changed much data; use smaller ranges and transactions",
    "sending": "their clients sent or read slowly; check those clients and their network",
}
_HEADINGS = ("TIME", "MEMBER", "TOTAL", *map(str.upper, _ADVICE), "STATUS", "CLIENT", "REQUEST")
_DURATIONS = range(2, 3 + len(_ADVICE))  # the columns that are aligned to the right


def table_lines(
    requests: list[SlowRequest], now: datetime, max_key_characters: int = sys.maxsize
) -> Iterator[Line]:
    """Yield the lines of the table, with each request's longest stage in bold.

    Times are in the time zone of ``now``, or in local time if it has none.
    """
    cells = (_row(request, now, max_key_characters) for request in requests)
    rows = [list(_HEADINGS), *([printable(cell) for cell in row] for row in cells)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    widths[-1] = 0
    yield _aligned(rows[0], widths, "")
    for row, request in zip(rows[1:], requests, strict=True):
        yield ItemLine(_aligned(row, widths, _longest_stage(request)), request)


def _aligned(row: list[str], widths: list[int], bold_stage: str) -> Line:
    line: Line = []
    for column, (cell, width) in enumerate(zip(row, widths, strict=True)):
        text = cell.rjust(width) if column in _DURATIONS else cell.ljust(width)
        style = Style.HEADING if _HEADINGS[column] == bold_stage.upper() else Style.PLAIN
        line.append((f"  {text}" if column else text, style))
    return line


def _row(request: SlowRequest, now: datetime, max_key_characters: int) -> list[str]:
    time = datetime.fromisoformat(request["time"]).astimezone(now.tzinfo)
    is_today = time.date() == now.date()
    api = "" if request["api"] == "http" else f"{request['api']} "
    return [
        f"{time:%H:%M:%S}" if is_today else f"{time:%Y-%m-%d %H:%M:%S}",
        request["member"],
        _duration(request["total_ms"]),
        *(_duration(request["stages_ms"][stage]) for stage in _ADVICE),
        request["status"],
        "@".join(filter(None, (request.get("user"), request.get("client")))) or "-",
        api + _operation(request, max_key_characters),
    ]


def _operation(request: SlowRequest, max_characters: int) -> str:
    def shown(name: str) -> str:
        text = show_key(bytes_of(request, name))
        return text if len(text) <= max_characters else f"{text[: max_characters - 3]}..."

    operation = request["operation"]
    if "prefix" in request:
        return f"{operation} {shown('prefix')}*"
    if "range_end" in request:
        return f"{operation} {shown('key')} to {shown('range_end')}"
    if "key" not in request:
        return operation
    key = shown("key")
    return operation.replace("{key}", key) if "{key}" in operation else f"{operation} {key}"


def _duration(ms: float) -> str:
    if ms < 0.5:
        return "-"
    return f"{ms:.0f} ms" if ms < 999.5 else f"{ms / 1000:.2f} s"


def _longest_stage(request: SlowRequest) -> _Stage:
    durations = {stage: request["stages_ms"][stage] for stage in _ADVICE}
    return max(durations, key=durations.__getitem__)


def describe_missing(document: SlowRequests) -> list[str]:
    """Return a warning for each member whose requests are not included."""
    return [
        printable(f"{each['id']} is not included: {each['detail']}") for each in document["missing"]
    ]


def summary_lines(requests: list[SlowRequest], members: list[SlowMember]) -> list[Line]:
    """Return how many requests were slow, and advice for the stage that delayed most of them."""
    return [[(text, Style.PLAIN)] for text in _summary(requests, members)]


def _summary(requests: list[SlowRequest], members: list[SlowMember]) -> Iterator[str]:
    thresholds = sorted({member["threshold_ms"] for member in members} - {0})
    threshold = " or ".join(map(_duration, thresholds))
    if requests:
        count = sum(member["count"] for member in members)
        yield f"{len(requests)} of {count} requests over {threshold} since the members started."
        stage, times = Counter(map(_longest_stage, requests)).most_common(1)[0]
        yield f"In {times} of them, the longest stage was {stage}: {_ADVICE[stage]}."
    elif thresholds:
        yield f"No request has taken more than {threshold} since the members started."
    if off := [printable(member["id"]) for member in members if not member["threshold_ms"]]:
        yield f"Slow requests are not recorded on {', '.join(off)}: --slow-threshold is 0."
