"""Keeps the quorum while hosts are replaced one by one with nodes that have new IDs.

A deleted host remains a voter. Three voters of which one was replaced are four with one dead, and
deleting the next host would lose the quorum. With ``--remove-dead-after``, two rules prevent that:

1. A new voter is not ready until it reaches all voters (``NewVoterCheck``). A tool that waits for
   readiness therefore deletes the next host only after the previous one was removed. Without the
   flag it only warns, because a script may wait for readiness before it removes the dead voter.
2. The leader does not limit the rate of removals that only take the cluster back to
   its usual size (``UsualSize``).

Only the first rule is needed for safety. Both keep their state in memory, and nothing here blocks.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from anchor.conventions.units import format_duration

if TYPE_CHECKING:
    from anchor.node.dependencies import NodeDependencies
    from anchor.raft import Configuration, Raft
    from anchor.transport import Transport

WARN_AFTER_SECONDS = 2.0  # a new node needs a moment to connect to its peers
MAX_SETTLE_SECONDS = 600.0  # long enough for a deleted host to shut down


def _counted_voters(raft: Raft) -> frozenset[str]:
    """Return the voters, including those whose removal is not committed yet."""
    committed = raft.committed_configuration
    return raft.configuration.voters | committed.voters | committed.voters_outgoing


def _fewest_redundant(configuration: Configuration) -> int:
    """Return the fewest voters that tolerate a failure."""
    return 3 if configuration.witness is None else 2


def unreachable_voters(raft: Raft, transport: Transport) -> list[str]:
    """Return the voters that this node does not reach."""
    return sorted(i for i in _counted_voters(raft) - {raft.id} if not transport.connected(i))


class NewVoterCheck:
    """Reports the dead voters that a promoted node finds, but no later failures of peers."""

    def __init__(self, deps: NodeDependencies) -> None:
        self._deps = deps
        self._raft = deps.raft
        self._is_new = False
        self._waiting_since: float | None = None
        self._logged = ""

    def configuration_changed(self) -> None:
        """Note whether this node is yet to become an additional voter."""
        voters = self._raft.configuration.voters
        if voters and self._raft.id not in voters and not self._deps.join_options.replace:
            self._is_new, self._waiting_since = True, None

    @property
    def delays_readiness(self) -> bool:
        """Whether a dead voter makes this node unready, instead of only causing a warning.

        The nodes that bring a cluster to its initial size replace no one, and must serve clients.
        """
        count = len(_counted_voters(self._raft))
        is_initial_size = count == self._deps.join_options.bootstrap_expect
        has_surplus = count > _fewest_redundant(self._raft.configuration) and not is_initial_size
        return has_surplus and self._deps.remove_dead_after_seconds > 0

    def check(self) -> str:
        """Describe a dead voter, or return "" from the moment this node reaches all voters."""
        if not self._is_new or self._raft.id not in self._raft.configuration.voters:
            return ""
        unreachable = unreachable_voters(self._raft, self._deps.transport)
        if not unreachable:
            self._is_new = False
            return ""
        reason = (
            f"{unreachable[0]} is unreachable but still counts as a voter, so stop no other node. "
            f"If it is gone for good, run `member remove {unreachable[0]}`"
        )
        if seconds := self._deps.remove_dead_after_seconds:
            reason += f", or wait for --remove-dead-after ({format_duration(seconds)})"
        return reason

    def poll(self, now: float) -> None:
        """Run the check, and log each lasting reason once."""
        reason = self.check()
        if reason in {"", self._logged}:
            return
        if self._waiting_since is None:
            self._waiting_since = now
        if now - self._waiting_since >= WARN_AFTER_SECONDS:
            self._logged = reason
            self._deps.events.emit("membership", reason, logging.WARNING)


class UsualSize:
    """Tells a replacement from growth. Every node tracks this, because any may lead next.

    The cluster has grown once all its voters have been reachable for ``settle_seconds``, or for
    ``MAX_SETTLE_SECONDS``. Until then, each additional voter is the replacement for one that dies.
    """

    def __init__(self, raft: Raft, settle_seconds: float, now: float) -> None:
        self._raft = raft
        self._settle_seconds = min(settle_seconds, MAX_SETTLE_SECONDS)
        self._voters = raft.configuration.voters
        self._size = _useful_voter_count(raft.configuration)
        self._has_new_voter = False
        self._complete_since = now

    def configuration_changed(self, now: float) -> None:
        """Record added and removed voters."""
        configuration = self._raft.configuration
        before, self._voters = self._voters, configuration.voters
        self._complete_since = now
        if not before or self._raft.id not in self._voters:  # It replays the cluster's history.
            self._size = _useful_voter_count(configuration)
        elif self._voters - before:
            self._has_new_voter = True
        elif len(self._voters) < self._size:
            self._size, self._has_new_voter = len(self._voters), False

    def observe(self, now: float, *, is_complete: bool) -> None:
        """Record whether all voters are reachable."""
        if not is_complete:
            self._complete_since = now
        elif now - self._complete_since >= self._settle_seconds:
            self._size = _useful_voter_count(self._raft.configuration)

    def has_replacement(self, configuration: Configuration, member_id: str) -> bool:
        """Return whether a new voter keeps the cluster at its size without this voter."""
        has_surplus = len(configuration.voters) > max(self._size, _fewest_redundant(configuration))
        return self._has_new_voter and has_surplus and member_id in configuration.voters


def _useful_voter_count(configuration: Configuration) -> int:
    """Return the fewest voters that tolerate as many failures, such as three instead of four.

    A tool that creates each host before it deletes one keeps an extra voter until it has finished.
    """
    count = len(configuration.voters)
    votes = count if configuration.witness is None else count + 1
    return count if votes % 2 else count - 1
