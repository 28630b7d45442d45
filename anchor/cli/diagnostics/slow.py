"""``slow``: prints the recent slow requests of all members, with the time of each stage."""

from __future__ import annotations

import sys
from collections import Counter
from datetime import datetime
from typing import TYPE_CHECKING, Any

from anchor.cli import output
from anchor.cli.config.value_types import printable
from anchor.cli.diagnostics.routes import bytes_of, fetch, reading
from anchor.cli.history.printer import Style, show_key, write_lines

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.cli.history.printer import Line
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client

DEFAULT_LIMIT = 20
MAX_KEY_CHARACTERS = 60

_ADVICE = {
    "queueing": "they waited behind other requests; 'anchor.pyz top' shows the busiest clients",
    "replication": "they waited for other members or a leader; run 'anchor.pyz doctor'",
    "disk": "they waited for their member's disk; run 'anchor.pyz doctor'",
    "apply": "they read or changed much data; use smaller ranges and transactions",
    "sending": "their clients sent or read slowly; check those clients and their network",
}
_HEADINGS = ("TIME", "MEMBER", "TOTAL", *map(str.upper, _ADVICE), "STATUS", "CLIENT", "REQUEST")
_DURATIONS = range(2, 3 + len(_ADVICE))  # the columns that are aligned to the right


def run(client: Client, plan: RunSubcommand) -> int:
    """Print the newest slow requests, oldest first."""
    document = fetch(client, "/slow", limit=plan.options.get("limit", DEFAULT_LIMIT))
    if plan.as_json:
        output.write_json(document)
        return output.OK
    with reading("/slow"):
        requests = document["requests"][::-1]
        lines = [*_table(requests), []] if requests else []
        lines += [[(text, Style.PLAIN)] for text in _summary(requests, document["members"])]
        missing = [
            f"{each['id']} is not included: {each['detail']}" for each in document["missing"]
        ]
    write_lines(lines)
    for text in missing:
        print(f"warning: {printable(text)}", file=sys.stderr)
    return output.OK


def _table(requests: list[dict[str, Any]]) -> Iterator[Line]:
    """Yield the lines of the table, with each request's longest stage in bold."""
    rows = [list(_HEADINGS), *([printable(cell) for cell in _row(each)] for each in requests)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    widths[-1] = 0
    for row, longest in zip(rows, ["", *map(_longest_stage, requests)], strict=True):
        line: Line = []
        for column, (cell, width) in enumerate(zip(row, widths, strict=True)):
            text = cell.rjust(width) if column in _DURATIONS else cell.ljust(width)
            style = Style.HEADING if _HEADINGS[column] == longest.upper() else Style.PLAIN
            line.append((f"  {text}" if column else text, style))
        yield line


def _row(request: dict[str, Any]) -> list[str]:
    time = datetime.fromisoformat(request["time"]).astimezone()
    is_today = time.date() == datetime.now().astimezone().date()
    api = "" if request["api"] == "http" else f"{request['api']} "
    return [
        f"{time:%H:%M:%S}" if is_today else f"{time:%Y-%m-%d %H:%M:%S}",
        request["member"],
        _duration(request["total_ms"]),
        *(_duration(request["stages_ms"][stage]) for stage in _ADVICE),
        request["status"],
        "@".join(request[name] for name in ("user", "client") if name in request) or "-",
        api + _operation(request),
    ]


def _operation(request: dict[str, Any]) -> str:
    operation: str = request["operation"]
    if "prefix" in request:
        return f"{operation} {_key(request, 'prefix')}*"
    if "range_end" in request:
        return f"{operation} {_key(request, 'key')} to {_key(request, 'range_end')}"
    if "key" not in request:
        return operation
    key = _key(request, "key")
    return operation.replace("{key}", key) if "{key}" in operation else f"{operation} {key}"


def _key(request: dict[str, Any], name: str) -> str:
    text = show_key(bytes_of(request, name))
    return text if len(text) <= MAX_KEY_CHARACTERS else f"{text[: MAX_KEY_CHARACTERS - 3]}..."


def _duration(ms: float) -> str:
    if ms < 0.5:
        return "-"
    return f"{ms:.0f} ms" if ms < 999.5 else f"{ms / 1000:.2f} s"


def _longest_stage(request: dict[str, Any]) -> str:
    return max(_ADVICE, key=lambda stage: request["stages_ms"][stage])


def _summary(requests: list[dict[str, Any]], members: list[dict[str, Any]]) -> Iterator[str]:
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
