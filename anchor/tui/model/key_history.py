"""What a key was, read from a cluster: from each change back to the one before.

A step is a request for the key as it was just before a revision, which costs a node little however
much others have written since.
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
"""So much is read at once: values may be large, and there may be thousands of them."""

KEPT_BYTES = 4 << 10
"""Of each value; a longer one is read again when somebody looks at it."""


@frozen
class Stage:
    """What a key was from a revision on, until it changed again.

    ``entry`` has the beginning of its value; None: it was deleted there, or with revision 0, there
    never was such a key as far as is known.
    """

    revision: int
    entry: Entry | None = None
    size_bytes: int = 0

    @property
    def is_whole(self) -> bool:
        """Whether all of the value is here."""
        return self.entry is None or len(self.entry.value) == self.size_bytes


def stage_of(entry: Entry) -> Stage:
    """Make one of what a key is or was."""
    kept = replace(entry, value=entry.value[:KEPT_BYTES])
    return Stage(entry.mod_revision, kept, len(entry.value))


class End(enum.Enum):
    """What comes before the oldest that was read."""

    MORE = "more"
    KNOWN = "what was read before"
    ABSENT = "there was no such key"
    FORGOTTEN = "all is forgotten"


@frozen
class Stretch:
    """Some of what a key was, the newest first, with nothing left out."""

    stages: tuple[Stage, ...]
    end: End


def read_back(client: DashboardClient, key: bytes, changed_at: int, known: int = 0) -> Stretch:
    """Read what a key was before it changed, back to what is ``known``; raises ClientError."""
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
    """Read what a key is and was, the present first; None: it is not there, so find out since when.

    Back to the present that was ``known`` before. Raises ClientError.
    """
    present = now or client.stage(key, client.keys(key, limit=1).revision)
    if known is not None and known.revision == present.revision:
        return Stretch((present,), End.KNOWN)
    if present.revision == 0:
        return Stretch((present,), End.ABSENT)
    known_revision = known.revision if known else 0
    if known_revision > present.revision:  # of another cluster, in the same place
        known_revision = 0
    found = read_back(client, key, present.revision, known_revision)
    return Stretch((present, *found.stages), found.end)
