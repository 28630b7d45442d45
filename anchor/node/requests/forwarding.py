"""Forwards writes and reads to the leader, and serves those of other nodes while leading.

There is one stream to the leader at a time, opened on demand. If it breaks, the outcome of the
outstanding requests is unknown, and the replica sends them again.
"""

from __future__ import annotations

import logging
from collections import OrderedDict
from typing import TYPE_CHECKING

from anchor.fsm import FsmError, check_batch, may_wait
from anchor.node.requests.renewals import RenewalReport, Renewals
from anchor.raft import NoRoom, NotLeader, Refused
from anchor.replica.auth_revision import JudgedEarly, judged_by
from anchor.replica.errors import DiskFull, RightsChanged
from anchor.transport import ForwardRequest, ForwardResponse, TransportError

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.raft import Proposed
    from anchor.replica.errors import NodeError
    from anchor.replica.replica import Replica
    from anchor.replica.writes import Batch
    from anchor.transport import ForwardStream, Transport

_log = logging.getLogger("anchor.node")

MAX_REQUEST_BYTES = 1 << 20  # batches are combined up to this size; a single one may be larger
MAX_REMEMBERED = 256  # accepted proposals get no response, so the oldest are evicted


class Forwarding:
    """Both ends of a node's forwarding streams."""

    def __init__(
        self, replica: Replica, transport: Transport, is_behind: Callable[[], bool] = lambda: False
    ) -> None:
        """``is_behind`` returns whether local writes are waiting for disk space to be reclaimed."""
        self._is_behind = is_behind
        self._replica = replica
        self._transport = transport
        self._stream: ForwardStream | None = None
        self._number = 0
        # By request number: the replica's read-index request, or the forwarded batches.
        self._questions: dict[int, int] = {}
        self._proposals: OrderedDict[int, Sequence[Batch]] = OrderedDict()
        self.renewals = Renewals(replica, self._renew)

    # ----------------------------------------------------------------- as a follower

    def writes(self, leader_id: str, batches: Sequence[Batch]) -> None:
        """Send batches to the leader, in as few messages as their size allows."""
        part: list[Batch] = []
        size_bytes = 0
        for batch in batches:
            if part and size_bytes + len(batch.payload) > MAX_REQUEST_BYTES:
                if not self._propose(leader_id, part):
                    # Later batches must not overtake the failed ones.
                    self._replica.writes_refused(batches[batches.index(batch) :])
                    return
                part, size_bytes = [], 0
            part.append(batch)
            size_bytes += len(batch.payload)
        if part:
            self._propose(leader_id, part)

    def _propose(self, leader_id: str, batches: Sequence[Batch]) -> bool:
        try:
            stream = self._open(leader_id)
            self._number += 1
            stream.propose(self._number, [each.payload for each in batches], judged_by(batches))
        except TransportError:
            self._replica.writes_refused(batches)
            return False
        self._proposals[self._number] = batches
        if len(self._proposals) > MAX_REMEMBERED:
            self._proposals.popitem(last=False)
        return True

    def read(self, leader_id: str, question: int, *, lease: bool) -> None:
        """Ask the leader for a read index."""
        try:
            stream = self._open(leader_id)
            self._number += 1
            stream.read_index(self._number, lease=lease)
        except TransportError:
            self._replica.read_aborted(question)
        else:
            self._questions[self._number] = question

    def _renew(self, leader_id: str, batch: bytes, access_version: int) -> int | None:
        try:
            stream = self._open(leader_id)
            self._number += 1
            stream.renew(self._number, batch, access_version)
        except TransportError:
            return None
        return self._number

    def _open(self, leader_id: str) -> ForwardStream:
        stream = self._stream
        if stream is not None and stream.leader_id == leader_id and not stream.closed:
            return stream
        if stream is not None:
            stream.close()
        self._forget()
        self._stream = self._transport.forward(leader_id)
        return self._stream

    def _forget(self) -> None:
        self._questions.clear()
        self._proposals.clear()
        self.renewals.abandon()

    def answered(self, leader_id: str, response: ForwardResponse) -> None:
        """Handle the leader's response: a read index, the TTLs of renewals, or a rejection."""
        if self._stream is None or self._stream.leader_id != leader_id:
            return
        question = self._questions.pop(response.number, None)
        batches = self._proposals.pop(response.number, None)
        if question is not None and response.error_code:
            self._replica.read_aborted(question)
        elif question is not None:
            self._replica.read_confirmed(question, response.read_index)
        elif batches is not None:
            self._replica.writes_refused(batches, _reason(response.error_code))
        else:
            self.renewals.answered(response.number, response.ttls_ms)

    def broken(self, leader_id: str) -> None:
        """Handle the loss of the stream to the leader."""
        if self._stream is not None and self._stream.leader_id == leader_id:
            self._forget()
            self._stream = None
            self._replica.lost_touch()

    # ----------------------------------------------------------------- as the leader

    def asked(self, request: ForwardRequest, reply: Callable[[ForwardResponse], None]) -> None:
        """Serve a request from a node that considers this one the leader."""
        if request.read_index:
            self._replica.read_index_for(
                request.sender,
                lambda index: reply(self._read_answer(request.number, index)),
                lease=request.lease,
            )
            return
        try:
            # An invalid batch would stop every member once it is committed.
            for batch in request.batches:
                check_batch(batch)
            if self._is_behind() and may_wait(request.batches):
                reply(self._refusal(request.number, "overloaded"))  # the follower retries
                return
            proposed = self._replica.propose_for(request.sender, request.batches, request.judged_by)
            if request.renewals and request.batches:
                self._report_renewals(request, proposed, reply)
        except FsmError as error:
            self._transport.refuse(request.sender, str(error))
        except NotLeader:
            reply(self._refusal(request.number, "not_leader"))
        except JudgedEarly:
            reply(self._refusal(request.number, RightsChanged.code))
        except NoRoom as error:
            # If only the leader's disk is full, it is about to transfer leadership: retry.
            reply(self._refusal(request.number, "overloaded" if error.own else DiskFull.code))
            _log.debug("rejected the writes that %s forwarded: %s", request.sender, error)
        except Refused:
            reply(self._refusal(request.number, "overloaded"))

    def _report_renewals(
        self, request: ForwardRequest, proposed: Proposed, reply: Callable[[ForwardResponse], None]
    ) -> None:
        def respond(ttls_ms: tuple[int, ...]) -> None:
            reply(ForwardResponse(request.number, term=proposed.term, ttls_ms=ttls_ms))

        report = RenewalReport(self._replica, request.batches[0], proposed, respond)
        self._replica.await_applied(report, proposed.last_index)

    def _read_answer(self, number: int, index: int | None) -> ForwardResponse:
        if index is None:
            return self._refusal(number, "not_leader")
        return ForwardResponse(number, term=self._replica.raft.term, read_index=index)

    def _refusal(self, number: int, code: str) -> ForwardResponse:
        raft = self._replica.raft
        return ForwardResponse(number, code, raft.leader_id or "", raft.term)


def _reason(code: str) -> NodeError | None:
    """Return the error for a rejection that a prompt retry cannot overcome, otherwise None."""
    if code == RightsChanged.code:
        return RightsChanged("rights have changed meanwhile; nothing was written")
    if code == DiskFull.code:
        return DiskFull("the disks of too many nodes are full; nothing was done")
    return None
