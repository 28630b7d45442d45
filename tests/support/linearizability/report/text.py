"""Renders a violation as plain text."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

from tests.support.linearizability.report.labels import describe_request, describe_result

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.support.linearizability.checker import Violation
    from tests.support.linearizability.history import Operation


def render_text(violation: Violation) -> str:
    """Return the reason, followed by one line per operation.

    ::

        key7: client3 found @1 after client2 had seen @2
          client1 ├─┤       put a → done @1
          client2     ├─┤   put b → done @2
        * client3       ├─┤ get → a @1
    """
    lines = [f"{violation.key}: {violation.reason}"]
    name_width = max(len(operation.client) for operation in violation.operations)
    bars = bars_of(violation.operations)
    has_one_key = all(operation.key == violation.key for operation in violation.operations)
    for operation, bar in zip(violation.operations, bars, strict=True):
        mark = "*" if operation in violation.contradicting else " "
        description = f"{describe_request(operation)} → {describe_result(operation)}"
        if not has_one_key:
            description = f"{operation.key}: {description}"
        lines.append(f"{mark} {operation.client:{name_width}} {bar} {description}")
    return "\n".join(lines)


def bars_of(operations: Sequence[Operation]) -> list[str]:
    """Return each operation's time bar. Without a response, it extends to the right edge."""
    columns = columns_of(operations)
    width = 2 * max(end for _, end in columns) + 1
    bars = []
    for operation, (begin, end) in zip(operations, columns, strict=True):
        inside = 2 * (end - begin) - 1
        bar = f"├{'─' * inside}┤" if operation.deadline < inf else f"├{'┄' * inside}┄"
        bars.append(f"{' ' * 2 * begin}{bar}".ljust(width))
    return bars


def columns_of(operations: Sequence[Operation]) -> list[tuple[int, int]]:
    """Place starts and ends in the fewest columns that preserve order and overlap."""
    instants = sorted(
        [(operation.began, "begin", number) for number, operation in enumerate(operations)]
        + [(operation.deadline, "end", number) for number, operation in enumerate(operations)]
    )
    columns: dict[tuple[str, int], int] = {}
    column, before = 0, "begin"
    for _, edge, number in instants:
        column += edge != before
        before = edge
        columns[edge, number] = column
    return [(columns["begin", number], columns["end", number]) for number in range(len(operations))]
