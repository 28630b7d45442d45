"""The per-entry context that is passed to every command."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

NEVER_MS = 2**63
"""A time that the state machine's clock never reaches."""


@dataclass(slots=True)
class EntryContext:
    """Created once for each entry that contains commands."""

    index: int
    mod_index: int  # of its writes; see anchor.fsm.mvcc.revision_bump
    clock_ms: int  # the state machine's clock
    grace: Grace
    trace: list[bytes]  # the entry's effects, which are hashed into the digest
    keeps_history: bool = True
    wall_us: int = 0  # the leader's Unix time, or 0
    # The rest is set after expiry, for the history (anchor.fsm.mvcc.records).
    commands_after: int = 2**64  # the revision before the first command
    authors: bytes = b""
    idle_commands: Sequence[int] = ()  # the positions of those that made no revision


GRACE_MS = 3000  # All members must use the same value: changing it needs a new protocol.


class Grace(NamedTuple):
    """The elections that affect expiry, as times of the state machine's clock.

    The state machine's clock advances only while there is a leader, so an outage uses up no TTL.
    After an election, a client still needs time to find the new leader. Nothing therefore expires
    within ``GRACE_MS`` of an election, or within its own TTL if that is shorter. Grace periods do
    not add up: however many elections happen, expiry is at most one grace period later than without
    them.

    Before protocol 5, every election restarted every TTL in full. That rule applies until a leader
    marks a batch with ``limits_grace``. What it has granted until then remains valid: an expiry
    time never moves backwards, which the expiry queues in ``sessions.py`` and ``expiry.py`` rely
    on.
    """

    restarted_ms: int = 0  # the last election that restarted every TTL
    elected_ms: int = 0  # the last election since grace is limited; 0 while it is not limited

    @property
    def has_protocol_5(self) -> bool:
        """Whether the rules of protocol 5 apply. The state records that only as a limited grace."""
        return self.elected_ms > 0

    def after_election(self, clock_ms: int) -> Grace:
        """Return the state after a new term has begun."""
        if self.elected_ms:
            return Grace(self.restarted_ms, max(self.elected_ms, clock_ms))
        return Grace(clock_ms)

    def limited(self) -> Grace:
        """Return the state in which later elections give a limited grace period."""
        return Grace(self.restarted_ms, self.elected_ms or 1)

    def expiry_ms(self, renewed_ms: int, ttl_ms: int) -> int:
        """Return when a session or key expires unless it is renewed again."""
        deadline_ms = max(renewed_ms, self.restarted_ms) + ttl_ms
        return max(deadline_ms, min(self.elected_ms, deadline_ms) + min(ttl_ms, GRACE_MS))


NO_GRACE = Grace()
