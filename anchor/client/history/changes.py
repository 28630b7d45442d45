"""The results of ``log`` and ``diff``."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal

if TYPE_CHECKING:
    from datetime import datetime

    from anchor.client.entries import Entry


@dataclass(frozen=True, slots=True)
class HistoryChange:
    """A change to a key, with its time (in UTC), its author and the message of its write.

    ``time`` and ``author`` are None for a revision from before the cluster recorded them. ``entry``
    and ``previous`` are the key's states after and before the change. They are None if the key did
    not exist, or if values were not requested.
    """

    revision: int
    type: Literal["put", "delete", "expire"]
    key: bytes
    time: datetime | None = None
    author: str | None = None
    message: str = ""
    entry: Entry | None = None
    previous: Entry | None = None

    @property
    def value(self) -> bytes | None:
        """The new value, or None if the key was deleted or values were not requested."""
        return None if self.entry is None else self.entry.value


@dataclass(frozen=True, slots=True)
class Difference:
    """A key's states at two points. A state is None if the key did not exist then."""

    key: bytes
    before: Entry | None
    after: Entry | None

    @property
    def type(self) -> Literal["added", "deleted", "modified"]:
        """What happened to the key between the two points."""
        if self.before is None:
            return "added"
        return "deleted" if self.after is None else "modified"
