"""Tabulates the results of ``tests.benchmarks.command_line``."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.benchmarks.comparison.results import ETCD, OURS
from tests.benchmarks.publishing.tables import both, interval, table

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.benchmarks.comparison.results import Row

SHORT_COMMAND = "command"  # the name of the row of each short command, whose title is its line


def tabulate(rows: Sequence[Row]) -> str:
    """Tabulate the first short command, the range of all of them, and the other rows."""
    short = [row for row in rows if row.name == SHORT_COMMAND]
    ranges = (interval(row.median(store) for row in short) for store in (OURS, ETCD))
    lines = [
        [f"`{short[0].title}`", *both(short[0], "value")],
        [f"Each of {len(short)} short commands", *ranges],
        *([row.title, *both(row, "value")] for row in rows if row.name != SHORT_COMMAND),
    ]
    return table(["CPU time (ms)", OURS, ETCD], lines)
