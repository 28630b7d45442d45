"""The per-entry context that is passed to every command."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.fsm.apply.lease_grace import Grace

NEVER_MS = 2**63
"""A time that the state machine's clock never reaches."""


@dataclass(slots=True)
class EntryContext:
    """Created once for each entry that contains commands."""

    index: int
    clock_ms: int  # the state machine's clock
    grace: Grace
    trace: list[bytes]  # the entry's effects, which are hashed into the digest
    keeps_history: bool = True
    wall_us: int = 0  # the leader's Unix time, or 0
    # The rest is set after expiry, for the history (anchor.fsm.mvcc.stamps).
    commands_after: int = 2**64  # the revision before the first command
    authors: bytes = b""
    idle_commands: Sequence[int] = ()  # the positions of those that made no revision
