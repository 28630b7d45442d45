"""Renews sessions and leases from the leader's result, without waiting for this node's disk.

An ordinary write completes when the node that received it applies it. If that node is slow or
stalled, a healthy client would lose its lease. So a follower sends renewals past its write queue,
as a batch of their own, and the leader reports the TTLs once it has applied that batch.

Applying a renewal twice is harmless. The batch therefore has no origin, and every case but success
falls back to an ordinary write: a rejection, a broken stream, a new leader or an unknown session.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, NamedTuple

from gevent import get_hub

from anchor.fsm import (
    ANY_TOKEN,
    KeepAlive,
    SessionResult,
    decode_batch,
    decode_command,
    encode_batch,
    session_id,
)
from anchor.node.requests.completions import mark_sent
from anchor.raft import Role
from anchor.replica.errors import CommitUnknown, PermissionsChanged

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.node.requests.completions import PendingRequest
    from anchor.raft import Proposed
    from anchor.replica.replica import Replica

RENEWALS_PROTOCOL = 5
MAX_BATCH_RENEWALS = 500
REPORT_TIMEOUT_SECONDS = 10.0  # then the leader drops a batch that it could not apply


class _Renewal(NamedTuple):
    """One client's renewal, and the version of the access records that authorized it."""

    command: bytes
    session: int
    access_version: int
    pending: PendingRequest
    fall_back: Callable[[], None]


class _Request(NamedTuple):
    """A batch of renewals that was sent to a leader."""

    leader_id: str
    term: int
    renewals: list[_Renewal]


class Renewals:
    """The follower's side: the renewals that wait for the leader's response."""

    def __init__(self, replica: Replica, send: Callable[[str, bytes, int], int | None]) -> None:
        """``send`` takes the leader, a batch and the version of the access records.

        It returns the number of the request, or None if the leader is unreachable.
        """
        self._replica = replica
        self._send = send
        self._queued: list[_Renewal] = []
        self._sent: dict[int, _Request] = {}

    def renew(self, command: bytes, pending: PendingRequest, fall_back: Callable[[], None]) -> bool:
        """Send a serialized command to the leader if it is a renewal; return False otherwise.

        Later, either ``pending`` is resolved or ``fall_back`` starts an ordinary write.
        """
        raft = self._replica.raft
        if raft.leader_id in {None, raft.id} or not raft.cluster_supports(RENEWALS_PROTOCOL):
            return False
        decoded = decode_command(command)
        if not isinstance(decoded, KeepAlive):
            return False
        if not self._queued:
            get_hub().loop.run_callback(self._flush)
        access_version = self._replica.machine.access_version
        self._queued.append(_Renewal(command, decoded.session, access_version, pending, fall_back))
        return True

    def _flush(self) -> None:
        """Send the renewals that arrived in one iteration of the event loop."""
        queued, self._queued = self._queued, []
        raft = self._replica.raft
        for start in range(0, len(queued), MAX_BATCH_RENEWALS):
            renewals = queued[start : start + MAX_BATCH_RENEWALS]
            leader_id, number = raft.leader_id, None
            if leader_id is not None and leader_id != raft.id:
                batch = encode_batch(0, 0, [each.command for each in renewals])
                number = self._send(leader_id, batch, min(each.access_version for each in renewals))
            if leader_id is None or number is None:
                self._fall_back(renewals)
            else:
                mark_sent([each.pending for each in renewals])
                self._sent[number] = _Request(leader_id, raft.term, renewals)

    def on_response(self, number: int, ttls_ms: Sequence[int]) -> None:
        """Complete a request with the leader's TTLs; a rejection has none."""
        request = self._sent.pop(number, None)
        if request is None:
            return
        for renewal, ttl_ms in zip(request.renewals, ttls_ms, strict=False):
            if ttl_ms:
                renewal.pending.resolve(SessionResult(renewal.session, ttl_ms))
        # Deferred, because the replica may be in the middle of handing out its write queue.
        get_hub().loop.run_callback(self._fall_back, request.renewals)

    def _fall_back(self, renewals: list[_Renewal]) -> None:
        """Start an ordinary write for each renewal that has no outcome."""
        for renewal in renewals:
            if renewal.access_version != self._replica.machine.access_version:
                error = PermissionsChanged("permissions changed during the renewal; send it again")
                renewal.pending.resolve(error)
            elif not renewal.pending.is_decided:
                renewal.fall_back()

    def abandon(self) -> None:
        """Stop waiting for responses, because the stream to the leader is gone."""
        for number in list(self._sent):
            self.on_response(number, ())

    def sweep(self, now: float) -> None:
        """Fail the renewals whose deadline has passed, and stop waiting for a former leader."""
        raft = self._replica.raft
        for number, request in list(self._sent.items()):
            waiters = [renewal.pending for renewal in request.renewals]
            for waiter in waiters:
                if waiter.deadline <= now:
                    waiter.resolve(CommitUnknown("the leader did not confirm the renewal in time"))
            is_current = (request.leader_id, request.term) == (raft.leader_id, raft.term)
            if not is_current or all(waiter.is_decided for waiter in waiters):
                self.on_response(number, ())


class RenewalReport:
    """The leader's side: reports the TTLs of a batch once it is applied. A ``Pending``."""

    def __init__(
        self,
        replica: Replica,
        batch: bytes,
        proposed: Proposed,
        respond: Callable[[tuple[int, ...]], None],
    ) -> None:
        self._replica = replica
        self._batch = batch
        self._term = proposed.term
        self._respond = respond
        self.deadline = time.monotonic() + REPORT_TIMEOUT_SECONDS

    def resolve(self, outcome: object) -> None:
        """Respond with a TTL for each renewal, 0 for an unknown session; with none on failure."""
        raft = self._replica.raft
        # Under a later leader, another entry may have been applied at the batch's index.
        if outcome is not None or raft.role is not Role.LEADER or raft.term != self._term:
            self._respond(())
            return
        commands = decode_batch(self._batch).others
        self._respond(tuple(self._ttl_ms(each) for each in commands if isinstance(each, KeepAlive)))

    def _ttl_ms(self, renewal: KeepAlive) -> int:
        session = self._replica.machine.session(renewal.session)
        if session is None:
            return 0
        is_match = renewal.token == ANY_TOKEN or session.id == session_id(*renewal)
        return session.ttl_ms if is_match else 0
