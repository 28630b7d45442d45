"""Leases: what etcd calls sessions.

A lease is known by its number alone: an int64, which a client may choose. For what else says one:

- ``ends_by(lease)`` is what a key ends by that is written with it, for ``Write`` and ``Store``; a
  lease that is not there makes them ``IMPOSSIBLE``, as ``Impossible.NO_SESSION``.
- ``lease_of(ending)`` is the lease of a key that was read, from its ``ending``; 0 if it has none.

Where a client chooses no number, the node that it asked draws one. Other sessions have their places
in the log for numbers, and these come again after a restore: whoever went on to keep a lease of the
time before would keep somebody else's.
"""

from __future__ import annotations

import math
import os
from typing import TYPE_CHECKING, TypeAlias

from gevent.queue import Queue

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.error_mapping import refusal_of
from anchor.etcd.errors import Code, EtcdError, failed
from anchor.fsm import (
    KEY_TTL_MS_MAX,
    CloseSession,
    Ending,
    Ends,
    KeepAlive,
    OpenSession,
    SessionResult,
    Status,
    encode_command,
    session_id,
)
from anchor.node.consistency import Consistency
from anchor.replica.errors import NodeError
from anchor.system.context_spawn import spawn_on_behalf

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    import gevent

    from anchor.etcd.context import Member

TTL_SECONDS_MAX = KEY_TTL_MS_MAX // 1000

CHOSEN_HERE = 1 << 62
"""No place in the log is as high, and no client takes it for a negative number."""

RENEWALS_AT_ONCE = 100
"""Of one client; they are written together."""

Renewal: TypeAlias = "gevent.Greenlet[..., pb.LeaseKeepAliveResponse | EtcdError] | Exception"
"""One that is under way, or why there are no more."""


def ends_by(lease: int) -> Ends | None:
    """Give what a key ends by that has this lease; None for 0: it stays."""
    return Ends(session=session_id(_number_of(lease))) if lease else None


def lease_of(ending: Ending | None) -> int:
    """Give the lease that a key has; 0 for one that stays, or ends by itself."""
    return 0 if ending is None else ending.lease


def _number_of(lease: int) -> int:
    """Give a lease's number as sessions have it: without a sign."""
    return lease % 2**64


class Leases:
    """The calls of ``Lease``, on a node."""

    def __init__(
        self,
        member: Member,
        max_sessions: int,
        random_bytes: Callable[[int], bytes] = os.urandom,
    ) -> None:
        self._member = member
        self._store = member.store
        self._max_sessions = max_sessions
        self._random_bytes = random_bytes
        self._ttl_seconds_min = math.ceil(member.store.election_timeout_seconds * 1.5)

    def grant(self, request: pb.LeaseGrantRequest) -> pb.LeaseGrantResponse:
        """Let there be one, for so long at least that a change of leaders does not end it."""
        if request.TTL > TTL_SECONDS_MAX:
            raise failed(Code.OUT_OF_RANGE, "too large lease TTL")
        ttl_seconds = max(request.TTL, self._ttl_seconds_min)
        lease = request.ID or CHOSEN_HERE | self._by_chance() % CHOSEN_HERE
        token = self._by_chance() or 1  # nobody will know it: a lease numbers no writes
        opened = OpenSession(ttl_seconds * 1000, token, self._max_sessions, _number_of(lease))
        result = self._do(opened)
        if result.status is Status.REUSED:
            raise failed(Code.FAILED_PRECONDITION, "lease already exists")
        if result.status is Status.IMPOSSIBLE:  # each of the others holds keys
            raise failed(Code.RESOURCE_EXHAUSTED, "too many requests")
        return pb.LeaseGrantResponse(header=self._member.header(), ID=lease, TTL=ttl_seconds)

    def _by_chance(self) -> int:
        return int.from_bytes(self._random_bytes(8), "big")

    def revoke(self, request: pb.LeaseRevokeRequest) -> pb.LeaseRevokeResponse:
        """End one, and its keys."""
        if self._do(CloseSession(_number_of(request.ID))).status is not Status.DONE:
            raise failed(Code.NOT_FOUND, "requested lease not found")
        return pb.LeaseRevokeResponse(header=self._member.header())

    def keep_alive(
        self,
        requests: Iterator[pb.LeaseKeepAliveRequest],
        send: Callable[[pb.LeaseKeepAliveResponse], None],
    ) -> None:
        """Renew each that is named, and answer in their order.

        A client keeps all of its leases on one stream. If each waited for the one before, of some
        thousand the last would end meanwhile.
        """
        renewals: Queue[Renewal | None] = Queue(RENEWALS_AT_ONCE)
        reading = spawn_on_behalf(self._begin_renewals, requests, renewals)
        try:
            while (renewal := renewals.get()) is not None:
                answer = renewal if isinstance(renewal, Exception) else renewal.get()
                if isinstance(answer, Exception):
                    raise answer
                send(answer)
        finally:
            reading.kill(block=False)  # those that have begun end by themselves

    def _begin_renewals(
        self, requests: Iterator[pb.LeaseKeepAliveRequest], renewals: Queue[Renewal | None]
    ) -> None:
        try:
            for request in requests:
                renewals.put(spawn_on_behalf(self._try_to_renew, request))
        except Exception as error:  # noqa: BLE001 - whatever it is, it ends the call
            renewals.put(error)
        renewals.put(None)

    def _try_to_renew(
        self, request: pb.LeaseKeepAliveRequest
    ) -> pb.LeaseKeepAliveResponse | EtcdError:
        try:
            return self.renew(request)
        except EtcdError as error:
            return error

    def renew(self, request: pb.LeaseKeepAliveRequest) -> pb.LeaseKeepAliveResponse:
        """Start the time of one anew; one that is not there has none.

        Nor has another user's: to refuse it would end the stream, and with it the client's own.
        """
        # Of before: if the lease ends right after, that has a later revision for certain.
        self._member.count_revisions()
        header = self._member.header()
        try:
            ttl_ms = self._do(KeepAlive(_number_of(request.ID))).ttl_ms
        except EtcdError as error:
            if error.code is not Code.PERMISSION_DENIED:
                raise
            ttl_ms = 0
        return pb.LeaseKeepAliveResponse(header=header, ID=request.ID, TTL=ttl_ms // 1000)

    def time_to_live(self, request: pb.LeaseTimeToLiveRequest) -> pb.LeaseTimeToLiveResponse:
        """Say how long one has left, and which keys it has."""
        self._catch_up()
        store = self._store
        found = store.session(_number_of(request.ID))
        answer = pb.LeaseTimeToLiveResponse(header=self._member.header(), ID=request.ID, TTL=-1)
        if found is not None:
            answer.TTL = int(store.seconds_left(Ending(session=found.id)))
            answer.grantedTTL = found.ttl_ms // 1000
            if request.keys:
                try:
                    answer.keys.extend(store.keys_of_session(found.id))
                except NodeError as error:
                    raise refusal_of(error) from None
        return answer

    def list(self, _request: pb.LeaseLeasesRequest) -> pb.LeaseLeasesResponse:
        """Give all, those that end first before others."""
        self._catch_up()
        leases = [lease_of(Ending(session=each.id)) for each in self._store.sessions()]
        statuses = [pb.LeaseStatus(ID=lease) for lease in leases]
        return pb.LeaseLeasesResponse(header=self._member.header(), leases=statuses)

    def _do(self, command: OpenSession | KeepAlive | CloseSession) -> SessionResult:
        """Have it applied; raises an EtcdError if it may not have been."""
        self._member.count_revisions()
        try:
            result = self._store.write(encode_command(command), None, self._member.timeout_seconds)
        except NodeError as error:
            raise refusal_of(error) from None
        if not isinstance(result, SessionResult):
            raise TypeError(f"a command about a session was answered {result}")
        return result

    def _catch_up(self) -> None:
        """Wait until this node has all that was done before."""
        self._member.count_revisions()
        try:
            self._store.read(b"", Consistency.LINEARIZABLE, self._member.timeout_seconds)
        except NodeError as error:
            raise refusal_of(error) from None
