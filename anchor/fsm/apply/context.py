"""What all parts of the state machine know of the entry that is being applied."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from anchor.fsm.apply.lease_grace import Grace


@dataclass(slots=True)
class EntryContext:
    """Made once for each entry with commands, and handed to whatever does one of them."""

    index: int
    clock_ms: int  # the state machine's
    grace: Grace
    trace: list[bytes]  # what the entry does, for the digest
