"""Reads a key's earlier versions, going back one change at a time.

Each step reads the key as of the revision before its last change. That is cheap for the node,
however many other keys have been written since.
"""

from __future__ import annotations

import enum
from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.client import Compacted
from anchor.frozen import frozen

if TYPE_CHECKING:
    from anchor.client import Entry
    from anchor.tui.model.client import DashboardClient

PAGE_STAGES, PAGE_BYTES = 10, 1 << 20
"""The limits of one page, because values may be large and there may be thousands of versions."""

KEPT_BYTES = 4 << 10
"""The bytes kept of each value. A longer value is read again when the user selects it."""


@frozen
class Stage:
    """The state of a key from ``revision`` until its next change.

    ``entry`` holds the start of the value. It is None if the key was deleted at that revision, or,
    with revision 0, if the key is not known to have existed.
    """

    revision: int
    entry: Entry | None = None
    size_bytes: int = 0

    @property
    def is_whole(self) -> bool:
        """Whether ``entry`` holds the complete value."""
        return self.entry is None or len(self.entry.value) == self.size_bytes


def stage_of(entry: Entry) -> Stage:
    """Return the version for an entry, with its value truncated."""
    kept = replace(entry, value=entry.value[:KEPT_BYTES])
    return Stage(entry.mod_revision, kept, len(entry.value))


class End(enum.Enum):
    """Why a page ends. The values of ABSENT and COMPACTED are shown to the user."""

    MORE = "more"
    KNOWN = "what was read before"
    ABSENT = "there was no such key"
    FORGOTTEN = "history is compacted"


@frozen
class Stretch:
    """Consecutive versions of a key, newest first."""

    stages: tuple[Stage, ...]
    end: End


def read_back(client: DashboardClient, key: bytes, changed_at: int, known: int = 0) -> Stretch:
    """Read the versions before ``changed_at`` and after ``known``; raises ClientError."""
    stages: list[Stage] = []
    taken_bytes = 0
    while len(stages) < PAGE_STAGES and taken_bytes < PAGE_BYTES:
        try:
            stage = client.stage(key, changed_at - 1)
        except Compacted:
            return Stretch(tuple(stages), End.FORGOTTEN)
        if stage.revision == 0:
            return Stretch(tuple(stages), End.ABSENT)
        if stage.revision <= known:
            return Stretch(tuple(stages), End.KNOWN)
        stages.append(stage)
        taken_bytes += stage.size_bytes
        changed_at = stage.revision
    return Stretch(tuple(stages), End.MORE)


def read_from_now(
    client: DashboardClient, key: bytes, now: Stage | None, known: Stage | None
) -> Stretch:
    """Read the current version and earlier ones, back to ``known``; raises ClientError.

    If ``now`` is None the key does not exist, and the revision of its deletion is read first.
    """
    present = now or client.stage(key, client.keys(key, limit=1).revision)
    if known is not None and known.revision == present.revision:
        return Stretch((present,), End.KNOWN)
    if present.revision == 0:
        return Stretch((present,), End.ABSENT)
    known_revision = known.revision if known else 0
    if known_revision > present.revision:  # another cluster has replaced the old one
        known_revision = 0
    found = read_back(client, key, present.revision, known_revision)
    return Stretch((present, *found.stages), found.end)
