"""Reports a subcommand's error as one line on standard error and an exit code."""

from __future__ import annotations

import contextlib
import os
import sys

from anchor.cli.journal import ERROR, WARNING, is_journal_stream, with_priority
from anchor.cli.parse.actions import DEFAULT_ENDPOINTS
from anchor.system.text import printable, printable_lines

_ENDPOINTS_HINT = "; specify your nodes with --endpoints HOST:PORT,… or ANCHOR_ENDPOINTS"

_MAX_SUBJECT_LENGTH = 200
_MAX_REASON_LENGTH = 10_000
"""Generous, because the hint comes last. Only an unexpected server sends more."""


def print_error(line: str) -> None:
    """Print an error or warning as one line on standard error."""
    message = f"anchor: {printable(line)}"
    if is_journal_stream(sys.stderr, os.environ):
        level = WARNING if line.startswith("warning: ") else ERROR
        message = with_priority(message, level)
    print_note(message)


def print_note(text: str) -> None:
    """Print on standard error. A failure is ignored, because there is nowhere to report it."""
    with contextlib.suppress(OSError, ValueError):
        print(printable_lines(text), file=sys.stderr, flush=True)


def fail(subject: str, reason: str, code: int) -> int:
    """Print ``subject: reason`` and return the exit code."""
    subject = printable(subject, _MAX_SUBJECT_LENGTH)
    print_error(f"{subject}: {printable(reason, _MAX_REASON_LENGTH)}")
    return code


def endpoints_hint(endpoints: tuple[str, ...], reason: object) -> str:
    """Return a hint about ``--endpoints`` to append to an "unreachable" error.

    Returns "" if the user specified endpoints, or if a node was reached and a certificate was
    rejected.
    """
    was_reached = "certificate" in str(reason)
    return _ENDPOINTS_HINT if endpoints == DEFAULT_ENDPOINTS and not was_reached else ""
