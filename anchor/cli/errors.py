"""What went wrong with a verb: one line on standard error, and an exit code."""

from __future__ import annotations

import contextlib
import os
import sys

from anchor.cli import journal
from anchor.cli.config.value_types import printable
from anchor.cli.parse import DEFAULT_ENDPOINTS

_OTHER_ENDPOINTS = "; name your nodes with --endpoints HOST:PORT,… or ANCHOR_ENDPOINTS"

_SUBJECT_CHARACTERS_MAX = 200
_WHY_CHARACTERS_MAX = 10_000
"""The cure stands at the end, so this is only for what no node of ours would say."""


def complain(line: str) -> None:
    """Say what is wrong, in one line on standard error."""
    said = f"anchor: {line}"
    if journal.reads(sys.stderr, os.environ):
        level = journal.WARNING if line.startswith("warning: ") else journal.ERROR
        said = journal.marked(said, level)
    with contextlib.suppress(OSError, ValueError):
        print(said, file=sys.stderr, flush=True)


def fail(subject: str, why: str, code: int) -> int:
    """Say what went wrong with what; give the code back."""
    subject = printable(subject, _SUBJECT_CHARACTERS_MAX)
    complain(f"{subject}: {printable(why, _WHY_CHARACTERS_MAX)}")
    return code


def where_else(endpoints: tuple[str, ...], why: object) -> str:
    """Name the way to other endpoints, to put behind "unreachable", if nobody has named any.

    Where a node was there, and only its certificate or this side's was not right, that is no cure.
    """
    is_there = "certificate" in str(why)
    return _OTHER_ENDPOINTS if endpoints == DEFAULT_ENDPOINTS and not is_there else ""
