"""Compares the members' state digests. A member whose state has diverged stops.

Every state machine keeps a running digest of all entries that it has applied. The leader
periodically requests each voter's digest at one index. If a majority agrees, the leader sends that
digest to the voters, and each one that differs stops, the leader included. A diverged state machine
(from a flipped bit, or a platform-dependent bug) must not serve clients. If all voters responded
and no majority agrees, the correct state is unknown, and all of them stop.

The request also lists the disks that hold the entry, including the leader's, since an applied entry
is durable and committed. The followers record this in case the leader is lost
(:mod:`anchor.node.membership.stale_directory`).
"""

from __future__ import annotations

import logging
from collections import Counter
from typing import TYPE_CHECKING

from anchor.transport import TransportError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.fsm import StateMachine
    from anchor.raft import Raft
    from anchor.transport import CompareDigest, Transport

_log = logging.getLogger("anchor.node")

RPC_TIMEOUT_SECONDS = 1.0


def majority_digest(digests: Mapping[str, bytes], voters: int) -> bytes | None:
    """Return the digest of more than half of all voters, or None."""
    digest, count = Counter(digests.values()).most_common(1)[0]
    return digest if count > voters // 2 else None


class CorruptionCheck:
    """Compares this node's digest with those of the other voters."""

    def __init__(
        self,
        raft: Raft,
        machine: StateMachine,
        transport: Transport,
        die: Callable[[str], None],
    ) -> None:
        self._raft = raft
        self._machine = machine
        self._transport = transport
        self._die = die
        self._compared_index = 0
        self._next_index = 0

    def on_request(self, request: CompareDigest) -> bytes | None:
        """Return the digest at the requested index; stop if it differs from the majority's."""
        for incarnation in request.held_by:
            self._raft.peer_acks.record(incarnation, committed_index=request.applied_index)
        own = self._machine.digest_at(request.applied_index)
        # only the leader can report the majority's digest
        if request.sender == self._raft.leader_id:
            self._stop_if_diverged(request.applied_index, own, request.majority_digest)
        return own

    def _stop_if_diverged(self, index: int, own: bytes | None, expected: bytes) -> None:
        if expected and own is not None and own != expected:
            self._die(
                f"what this node applied up to entry {index} differs from the majority "
                f"(digest {own.hex()} here, {expected.hex()} there); stopping to avoid serving "
                "wrong data: move its directory aside and let it join again. If all members have "
                "stopped, keep their directories and restore a backup"
            )

    def compare(self, voters: frozenset[str]) -> None:
        """As leader, compare all voters' digests and stop those that differ. Blocks for the RPCs.

        The index is the one that was applied here at the previous call, so that the followers have
        had time to reach it.
        """
        index, self._next_index = self._next_index, self._machine.applied_index
        own = self._machine.digest_at(index)
        if own is None or index <= self._compared_index:
            return
        digests = {self._raft.id: own, **self._request_digests(voters, index)}
        self._compared_index = index
        if len(set(digests.values())) < 2:
            return
        expected = majority_digest(digests, len(voters))
        if expected is None:
            _log.critical("no majority agrees on what was applied up to entry %d", index)
            if digests.keys() != voters:
                return  # the missing voters will decide it
            # No member can be trusted, so send a digest that matches none and stops them all.
            expected = bytes(len(own))
        self._request_digests(frozenset(digests), index, expected)
        self._stop_if_diverged(index, own, expected)

    def _request_digests(
        self, voters: frozenset[str], index: int, expected: bytes = b""
    ) -> dict[str, bytes]:
        digests, held_by = {}, self._raft.incarnations_with(index)
        for voter in sorted(voters - {self._raft.id}):
            if not self._transport.connected(voter):
                continue
            try:
                digest = self._transport.compare_digest(
                    voter, index, expected, held_by, RPC_TIMEOUT_SECONDS
                )
            except TransportError:
                continue  # the next comparison tries again
            if digest is not None:
                digests[voter] = digest
        return digests
