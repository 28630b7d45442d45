"""Tells and counts changes of leader, as this node sees them."""

from __future__ import annotations

import time
from collections import deque
from typing import TYPE_CHECKING, Any

from anchor.raft import Role

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.node.events import Events
    from anchor.replica.replica import Replica


LOSSES = 3  # of a leader, in so many election timeouts: they come and go
LOSSES_TIMEOUTS = 30
LASTING_TIMEOUTS = 5  # who has led for so many is there to stay
PATIENCE_TIMEOUTS = 3  # without a leader: by then one should have been elected


class Elections:
    """Tells the events what became of role, term and leader, and why."""

    def __init__(
        self,
        replica: Replica,
        events: Events,
        quiet_seconds: Callable[[str], float | None],
        election_timeout_seconds: float,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """``quiet_seconds`` says for how long a member has not been heard."""
        self._replica = replica
        self._raft = replica.raft
        self._events = events
        self._quiet_seconds = quiet_seconds
        self._election_timeout_seconds = election_timeout_seconds
        self._clock = clock
        self._losses: deque[float] = deque(maxlen=LOSSES)  # when they were
        self._found_at = 0.0
        self._seen: tuple[int, str | None, Role] = (0, None, Role.FOLLOWER)
        self._leaderless_since: float | None = clock()
        self._leaderless_seconds = 0.0
        self.leader_changes = 0

    @property
    def leaderless_seconds(self) -> float:
        """For how long, of all its time, this node knew of no leader."""
        since = self._leaderless_since
        return self._leaderless_seconds + (0.0 if since is None else self._clock() - since)

    @property
    def come_and_go(self) -> bool:
        """Whether this node has lost one leader after the other, and might soon lose this one."""
        now, timeout = self._clock(), self._election_timeout_seconds
        return (
            len(self._losses) == LOSSES
            and now - self._losses[0] < LOSSES_TIMEOUTS * timeout
            and now - self._found_at < LASTING_TIMEOUTS * timeout
        )

    def lacks_leader(self) -> bool:
        """Whether elections have not led to a leader that stays, for longer than they take."""
        since, patience = self._leaderless_since, PATIENCE_TIMEOUTS * self._election_timeout_seconds
        return self.come_and_go or (since is not None and self._clock() - since > patience)

    def look(self) -> None:
        """Role, term or leader may have changed."""
        raft = self._raft
        was, self._seen = self._seen, (raft.term, raft.leader_id, raft.role)
        if self._seen == was:
            return
        if raft.leader_id is None:
            self._leader_lost(was[1])
        message = self._what_happened(*was)
        facts: dict[str, Any] = {
            "term": raft.term,
            "role": raft.role.value,
            "leader_id": raft.leader_id,
        }
        if raft.leader_id is not None and (raft.term, raft.leader_id) != was[:2]:
            self.leader_changes += 1
            seconds = self._leader_found()
            facts["leaderless_seconds"] = round(seconds, 3)
            if was[0] and seconds:
                message += f", after {seconds:.2f} s without a leader"
        if message:
            self._events.say("election", message, **facts)

    def _leader_lost(self, leader_id: str | None) -> None:
        """Nobody is known to lead; it was silent for a while before that was noticed."""
        if self._leaderless_since is None:
            quiet = None if leader_id is None else self._quiet_seconds(leader_id)
            self._leaderless_since = self._clock() - (quiet or 0.0)
            self._losses.append(self._clock())

    def _leader_found(self) -> float:
        """There is one; how long there was none."""
        if self._leaderless_since is None:
            return 0.0
        self._found_at = self._clock()
        seconds = self._clock() - self._leaderless_since
        self._leaderless_since = None
        self._leaderless_seconds += seconds
        return seconds

    def _what_happened(self, term: int, leader_id: str | None, role: Role) -> str:
        """Give a line about it, if it is worth one; the arguments are what was before."""
        raft = self._raft
        if raft.role is Role.LEADER:
            return f"became leader of term {raft.term}"
        if raft.role is Role.PRE_CANDIDATE:
            return f"heard no leader; asks whether it would be elected in term {raft.term + 1}"
        if raft.role is Role.CANDIDATE:
            asked = role is Role.FOLLOWER and leader_id is not None
            why = f"{leader_id} hands over" if asked else "a majority would elect it"
            return f"asks for votes in term {raft.term}: {why}"
        if role is Role.LEADER:
            return f"leads no more: {self._why_not(term)}"
        if raft.leader_id is not None and (raft.term, raft.leader_id) != (term, leader_id):
            return f"follows {raft.leader_id} in term {raft.term}"
        return ""

    def _why_not(self, term: int) -> str:
        """Why this node, which led the term until now, leads no more."""
        raft = self._raft
        if raft.leader_id is not None:
            return f"{raft.leader_id} leads term {raft.term}"
        if raft.term > term:
            return f"there is a newer term, {raft.term}"
        if self._replica.disk_stalls:
            return "its disk does not answer"
        return "no majority has answered it for an election timeout"
