"""Exit codes of the subcommands, and their output: tables, JSON and raw bytes."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Iterable, Sequence

from anchor.client import ClientError, Refused
from anchor.conventions.effects import Effect
from anchor.conventions.text import printable

OK, ERROR, USAGE, NOT_FOUND, PRECONDITION_FAILED, NO_LEADER, LOCKED = 0, 1, 2, 3, 4, 5, 6
UNREACHABLE = 7
DIFFERENT = 8  # only with --exit-code; Git has 1 for this, which here is the general error

Row = Sequence[object]


def table(headings: Sequence[str], rows: Sequence[Row]) -> str:
    """Format a table. Empty cells show a dash; the last cell of a short row spans the rest."""
    texts = [
        ["-" if cell is None or cell == "" else printable(str(cell)) for cell in row]
        for row in rows
    ]
    full_rows = [list(headings), *(row for row in texts if len(row) == len(headings))]
    short_rows = [row[:-1] for row in texts if len(row) < len(headings)]
    widths = [
        max(len(row[column]) for row in (*full_rows, *short_rows) if column < len(row))
        for column in range(len(headings))
    ]
    return "".join(
        "  ".join(f"{cell:<{widths[column]}}" for column, cell in enumerate(row)).rstrip() + "\n"
        for row in (headings, *texts)
    )


def describe_error(error: ClientError) -> str:
    """Return the message for a request that a node rejected or the client could not send."""
    if not isinstance(error, Refused):
        return str(error)
    if error.code == "unauthenticated":
        return f"authentication failed: {error.detail}"
    is_too_early = error.details.get("before_cluster")  # Its code, compacted, would mislead.
    outcome = "failed" if error.effect in {Effect.UNKNOWN, Effect.APPLIED} else "rejected"
    return f"{outcome}: {error.detail if is_too_early else error}"


def write(output: bytes) -> None:
    """Write bytes to standard output, after flushing any printed text."""
    sys.stdout.flush()
    sys.stdout.buffer.write(output)
    sys.stdout.buffer.flush()


def write_keys(keys: Iterable[bytes]) -> None:
    """Write one key per line. On a terminal, newlines and tabs within a key are escaped too."""
    if sys.stdout.isatty():
        keys = (os.fsencode(printable(os.fsdecode(key))) for key in keys)
    write(b"".join(key + b"\n" for key in keys))


def write_json(value: object) -> None:
    """Write a value to standard output as indented JSON."""
    write(json.dumps(value, indent=2).encode() + b"\n")


def print_ok() -> int:
    """Print ``OK`` and return the exit code for success."""
    write(b"OK\n")
    return OK


def ask(question: str) -> bool:
    """Ask on standard error, so that the question is seen when the output is redirected."""
    print(f"{question} [y/N] ", end="", file=sys.stderr, flush=True)
    return sys.stdin.buffer.readline(100).strip().lower() in {b"y", b"yes"}


def may_ask() -> bool:
    """Return whether a user would see a question and could answer it."""
    return sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty()
