"""What verbs answer with: an exit code, and tables or bytes on standard output."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence

from anchor.cli.config.value_types import printable
from anchor.client import ClientError, Refused

OK, ERROR, USAGE, NOT_FOUND, NOT_AS_EXPECTED, NO_LEADER, LOCKED = 0, 1, 2, 3, 4, 5, 6
UNREACHABLE = 7

Row = Sequence[object]


def table(headings: Sequence[str], rows: Sequence[Row]) -> str:
    """Lay out rows under headings; what is unknown is a dash. A short row's last cell runs on."""
    texts = [
        ["-" if cell is None or cell == "" else printable(str(cell)) for cell in row]
        for row in rows
    ]
    whole = [list(headings), *(row for row in texts if len(row) == len(headings))]
    short = [row[:-1] for row in texts if len(row) < len(headings)]
    widths = [
        max(len(row[at]) for row in (*whole, *short) if at < len(row))
        for at in range(len(headings))
    ]
    return "".join(
        "  ".join(f"{cell:<{widths[at]}}" for at, cell in enumerate(row)).rstrip() + "\n"
        for row in (headings, *texts)
    )


def described(error: ClientError) -> str:
    """Say why something was not done: a node has refused it, or this side could not even ask."""
    if not isinstance(error, Refused):
        return str(error)
    if error.code == "unauthenticated":
        return (
            "refused: the node was given no token that it knows, nor the certificate of a user "
            "who was let in; see --token-file and user grant"
        )
    return f"refused: {error}"


def write(output: bytes) -> None:
    """Write to standard output, after all that was printed."""
    sys.stdout.flush()
    sys.stdout.buffer.write(output)
    sys.stdout.buffer.flush()


def write_json(found: object) -> None:
    """Write it for programs."""
    write(json.dumps(found, indent=2).encode() + b"\n")
