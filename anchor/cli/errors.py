"""Reports a subcommand's error as one line on standard error and an exit code."""

from __future__ import annotations

import contextlib
import os
import sys

from anchor.cli import journal
from anchor.cli.config.value_types import printable
from anchor.cli.parse import DEFAULT_ENDPOINTS

_OTHER_ENDPOINTS = "; specify your nodes with --endpoints HOST:PORT,… or ANCHOR_ENDPOINTS"

_SUBJECT_CHARACTERS_MAX = 200
_WHY_CHARACTERS_MAX = 10_000
"""Generous, because the hint comes last. Only an unexpected server sends more."""


def complain(line: str) -> None:
    """Print an error or warning as one line on standard error."""
    said = f"anchor: {line}"
    if journal.reads(sys.stderr, os.environ):
        level = journal.WARNING if line.startswith("warning: ") else journal.ERROR
        said = journal.marked(said, level)
    with contextlib.suppress(OSError, ValueError):
        print(said, file=sys.stderr, flush=True)


def fail(subject: str, why: str, code: int) -> int:
    """Print ``subject: reason`` and return the exit code."""
    subject = printable(subject, _SUBJECT_CHARACTERS_MAX)
    complain(f"{subject}: {printable(why, _WHY_CHARACTERS_MAX)}")
    return code


def where_else(endpoints: tuple[str, ...], why: object) -> str:
    """Return a hint about ``--endpoints`` to append to an "unreachable" error.

    Returns "" if the user specified endpoints, or if a node was reached and a certificate was
    rejected.
    """
    is_there = "certificate" in str(why)
    return _OTHER_ENDPOINTS if endpoints == DEFAULT_ENDPOINTS and not is_there else ""
