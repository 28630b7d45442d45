"""Reports a subcommand's error as one line on standard error and an exit code."""

from __future__ import annotations

import contextlib
import os
import sys
from itertools import islice
from typing import TYPE_CHECKING

from anchor.cli.options.options import SETTINGS_FILE
from anchor.cli.parse.actions import DEFAULT_ENDPOINTS
from anchor.cli.terminal.journald import ERROR, WARNING, is_journal_stream, with_priority
from anchor.conventions.text import printable, printable_lines

if TYPE_CHECKING:
    from collections.abc import Mapping

    from anchor.client import Unreachable

_ENDPOINTS_HINT = "; specify your nodes with --endpoints HOST:PORT,… or ANCHOR_ENDPOINTS"

_MAX_SKIPPED_LINES = 20
_MAX_SUBJECT_LENGTH = 200
_MAX_REASON_LENGTH = 10_000
"""Generous, because the hint comes last. Only an unexpected server sends more."""


class StartError(Exception):
    """A start-up failure that the user can fix. ``lines`` has one message per problem."""

    def __init__(self, *lines: str) -> None:
        super().__init__("; ".join(lines))
        self.lines = lines


class SecretError(Exception):
    """A value must not be written in this form. ``code`` is the exit code."""

    def __init__(self, key: bytes, reason: str, code: int) -> None:
        super().__init__(f"the value of {printable(os.fsdecode(key), 200)} {reason}")
        self.code = code


def print_error(line: str) -> None:
    """Print an error or warning as one line on standard error."""
    print_line(line, WARNING if line.startswith("warning: ") else ERROR)


def print_line(line: str, priority: int) -> None:
    """Print one line on standard error, after the program's name and any priority for journald."""
    message = f"anchor: {printable(line)}"
    if is_journal_stream(sys.stderr, os.environ):
        message = with_priority(message, priority)
    print_note(message)


def print_note(text: str) -> None:
    """Print on standard error. A failure is ignored, because there is nowhere to report it."""
    with contextlib.suppress(OSError, ValueError):
        # One write, so that the lines of two threads do not mix.
        print(f"{printable_lines(text)}\n", end="", file=sys.stderr, flush=True)


def warn_of_skipped(reasons: Mapping[bytes, str]) -> None:
    """Warn of the keys that are not valid instances of a service, in a bounded number of lines."""
    for key, reason in islice(reasons.items(), _MAX_SKIPPED_LINES):
        print_error(f"warning: skipped the key '{printable(os.fsdecode(key), 300)}': {reason}")
    if (more := len(reasons) - _MAX_SKIPPED_LINES) > 0:
        print_error(f"warning: skipped {more} more; their keys or values are malformed too")


def fail(subject: str, reason: str, code: int) -> int:
    """Print ``subject: reason`` and return the exit code."""
    subject = printable(subject, _MAX_SUBJECT_LENGTH)
    print_error(f"{subject}: {printable(reason, _MAX_REASON_LENGTH)}")
    return code


def describe_file_error(error: OSError) -> str:
    """Return the reason, after the name of the file if the error has one."""
    prefix = f"{error.filename}: " if error.filename else ""
    return f"{prefix}{error.strerror or error}"


def endpoints_hint(endpoints: tuple[str, ...], error: Unreachable) -> str:
    """Return hints to append to an "unreachable" error, or "" if the user specified endpoints."""
    if endpoints != DEFAULT_ENDPOINTS:
        return ""
    return ("" if error.certificate else _ENDPOINTS_HINT) + installed_node_hint(endpoints)


def installed_node_hint(endpoints: tuple[str, ...]) -> str:
    """Return a hint to append if the endpoints are the default and the host has a service."""
    if endpoints != DEFAULT_ENDPOINTS or not os.access(SETTINGS_FILE, os.F_OK):
        return ""
    return f"; for this host's installed node, pass --config {SETTINGS_FILE}"
