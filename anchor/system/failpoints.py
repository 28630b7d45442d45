"""Failpoints: named places at which tests can kill the process to simulate a crash.

``ANCHOR_CRASH_AT=append.after`` sends SIGKILL the first time the process reaches that point, and
``append.after:7`` the seventh time. Failpoints work only in a source checkout; a built or installed
program ignores the variable and warns (:func:`ignored_warning`). The variable is read at import,
and without it :func:`point` is a no-op.
"""

from __future__ import annotations

import os
import re
import signal
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

VARIABLE = "ANCHOR_CRASH_AT"

POINTS = {
    "create.mark": "a new data directory has only its sync mark",
    "create.state": "it also has its empty state database",
    "create.database": "it also has its log database, which the sync mark does not cover yet",
    "repair.before": "a file with a torn tail is about to be truncated",
    "append.before": "entries or a vote are about to be written to the log",
    "append.after": "they are written but not durable",
    "vote.before": "a term or a vote is about to be written",
    "vote.after": "it is written but not durable",
    "mark.before": "the sync mark is about to advance",
    "mark.after": "the sync mark has advanced",
    "sync.before": "the log is about to be synced",
    "sync.after": "the log is durable, but that has not been reported",
    "background.before": "an asynchronous sync of the log is about to start",
    "background.after": "it has completed, but that has not been reported",
    "send.before": "entries are written locally but not sent to the peers",
    "send.after": "they are sent, possibly before they are durable locally",
    "promise.before": "the state behind an acknowledgement or vote is durable; it is not sent yet",
    "promise.after": "the acknowledgement or vote is sent",
    "apply.before": "committed entries are about to be applied",
    "apply.after": "they are applied, but their clients have no response yet",
    "flush.before": "the state is about to be flushed",
    "flush.after": "the state is durable",
    "checkpoint.before": "a snapshot's directory is empty",
    "checkpoint.after": "it has the state's files but no manifest",
    "manifest.before": "its files are durable, and the manifest is about to be written",
    "manifest.after": "the manifest is written but not durable",
    "rename.before": "the whole snapshot is durable under its temporary name",
    "rename.after": "it has its final name, possibly not durably",
    "record.before": "the snapshot is about to be recorded in the log",
    "record.after": "it is recorded but not durable",
    "drop.before": "the log's prefix is about to be deleted",
    "drop.after": "it is deleted but not durably",
    "reclaim.before": "the space of the deleted entries is about to be reclaimed",
    "reclaim.after": "the space is reclaimed",
    "receive.before": "a snapshot chunk has arrived and is about to be written",
    "receive.after": "it is written but not durable",
    "install.before": "a complete snapshot is about to be installed",
    "install.placed": "its files are in the new state's directory",
    "switch.before": "the new state is open, and the old one is still active",
    "switch.after": "the new state is active but not durably",
    "switch.durable": "the switch is durable, and the old state is not yet deleted",
    "reset.before": "an unused node is about to give up its cluster for another",
    "reset.after": "it has entered the other cluster but not durably",
}


def is_available(package: Path = Path(__file__).parents[1]) -> bool:
    """Return whether this process runs from a source checkout."""
    return (package.parent / "pyproject.toml").is_file()


def ignored_warning(environ: Mapping[str, str], *, available: bool | None = None) -> str | None:
    """Return a warning if the variable is set but has no effect."""
    value = environ.get(VARIABLE, "")
    if not value:
        return None
    if not (is_available() if available is None else available):
        return f"{VARIABLE}: ignored: failpoints work only in a source checkout"
    if _parse(value) is None:
        return (
            f"{VARIABLE}: ignored: expected a failpoint's NAME or NAME:NTH "
            "(see anchor/system/failpoints.py)"
        )
    return None


def _parse(value: str) -> tuple[str, int] | None:
    match = re.fullmatch(r"([a-z.]+)(?::([1-9][0-9]{0,8}))?", value)
    if match is None or match[1] not in POINTS:
        return None
    return match[1], int(match[2] or 1)


_no_op = len  # A write passes eight failpoints, and a built-in function is the cheapest to call.


class _Armed:
    """Kills the process the nth time that the named point is reached."""

    def __init__(self, name: str, nth: int) -> None:
        self._name = name
        self._remaining = nth

    def __call__(self, name: str) -> None:
        if name != self._name:
            return
        self._remaining -= 1
        if self._remaining == 0:
            os.kill(os.getpid(), signal.SIGKILL)


def _resolve(environ: Mapping[str, str]) -> Callable[[str], object]:
    value = environ.get(VARIABLE, "")
    parsed = _parse(value) if value and is_available() else None
    return _no_op if parsed is None else _Armed(*parsed)


point: Callable[[str], object] = _resolve(os.environ)
