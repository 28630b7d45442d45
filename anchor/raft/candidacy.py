"""The vote tally of one election or pre-vote (§5.2; thesis §9.6)."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from anchor.raft.configuration import Configuration


class VoteTally:
    """Records which voters have granted or rejected a vote request."""

    def __init__(self, *, may_ask_witness: bool = False) -> None:
        self.may_ask_witness = may_ask_witness  # until it refuses
        self.granted: set[str] = set()
        self._rejected: set[str] = set()

    def record(self, voter: str, *, granted: bool) -> None:
        """Record a voter's response. Only its first response counts."""
        if voter not in self.granted and voter not in self._rejected:
            (self.granted if granted else self._rejected).add(voter)

    def is_won(self, configuration: Configuration) -> bool:
        """Return whether a quorum has granted its vote."""
        return configuration.is_quorum(self.granted)

    def needs_witness(self, configuration: Configuration) -> bool:
        """Return whether the witness's vote would decide an election that is not won yet."""
        return self.may_ask_witness and configuration.is_quorum_with_witness(self.granted)

    def is_lost(self, configuration: Configuration) -> bool:
        """Return whether so many voters have rejected the request that no quorum is possible."""
        possible = (configuration.voters | configuration.voters_outgoing) - self._rejected
        if self.may_ask_witness:
            return not configuration.is_quorum_with_witness(possible)
        return not configuration.is_quorum(possible)
