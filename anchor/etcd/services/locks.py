"""etcd's Lock and Election services, which run the lock protocol on behalf of their clients.

A lock or election is a queue of keys below ``NAME/``, one for each lease, in order of creation.
anchor's own clients (:mod:`anchor.client.core.lock_protocol`) and the ``concurrency`` package of
etcd's Go client use the same queue, so all three exclude each other. The services use the KV and
Watch services as their caller, and therefore have exactly the caller's permissions.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.etcd import election_pb2 as election
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd import lock_pb2
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.etcd.services.lock_waiters import Queues, Waiters
from anchor.fsm import prefix_end
from anchor.settings import MAX_KEY_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.etcd.context import ServiceContext
    from anchor.etcd.services.kv import KvService
    from anchor.etcd.services.lease import LeaseService
    from anchor.etcd.services.watch import WatchService


DEFAULT_TTL_SECONDS = 60  # of the lease for a request that names none, as in etcd


class LockService:
    """Implements both services. At most ``max_waiters`` calls wait on this node.

    Errors have etcd's codes and texts.
    """

    def __init__(
        self,
        context: ServiceContext,
        kv: KvService,
        leases: LeaseService,
        watches: WatchService,
        max_waiters: int,
    ) -> None:
        self._header = context.header
        self._kv = kv
        self._leases = leases
        self._queues = Queues(context, watches)
        self._waiters = Waiters(self._queues, kv, max_waiters)

    def lock(self, request: lock_pb2.LockRequest) -> lock_pb2.LockResponse:
        """Wait for a lock. It is held until the returned key is deleted or its lease ends."""
        header, holder = self._acquire(request, b"")
        return lock_pb2.LockResponse(header=header, key=holder.key)

    def unlock(self, request: lock_pb2.UnlockRequest) -> lock_pb2.UnlockResponse:
        """Release a lock by deleting its key."""
        if not request.key:
            raise EtcdError(Code.UNKNOWN, "etcdserver: key is not provided")
        response = self._kv.delete_range(pb.DeleteRangeRequest(key=request.key))
        assert isinstance(response, pb.DeleteRangeResponse)  # noqa: S101 - it has no previous values
        return lock_pb2.UnlockResponse(header=response.header)

    def campaign(self, request: election.CampaignRequest) -> election.CampaignResponse:
        """Wait for leadership."""
        header, leader = self._acquire(request, request.value)
        return election.CampaignResponse(header=header, leader=leader)

    def _acquire(
        self, request: lock_pb2.LockRequest | election.CampaignRequest, value: bytes
    ) -> tuple[pb.ResponseHeader, election.LeaderKey]:
        name, lease = request.name, request.lease
        prefix = name + b"/"
        self._queues.authorize(prefix)
        lease = lease or self._leases.grant(pb.LeaseGrantRequest(TTL=DEFAULT_TTL_SECONDS)).ID
        # etcd writes a negative ID with a sign, but anchor's clients would ignore such a key.
        key = b"%b%x" % (prefix, lease % 2**64)
        put = pb.PutRequest(key=key, value=value, lease=lease)
        position = self._waiters.acquire(prefix, put, request.ByteSize())
        holder = election.LeaderKey(name=name, key=key, rev=position.created, lease=lease)
        return self._header(position.revision), holder

    def proclaim(self, request: election.ProclaimRequest) -> election.ProclaimResponse:
        """Change the leader's value. The key keeps its lease."""
        put = pb.PutRequest(key=request.leader.key, value=request.value, ignore_lease=True)
        response = self._apply_as_leader(request, pb.RequestOp(request_put=put))
        if not response.succeeded:
            raise EtcdError(Code.UNKNOWN, "election: not leader")
        return election.ProclaimResponse(header=response.header)

    def resign(self, request: election.ResignRequest) -> election.ResignResponse:
        """Give up leadership. This does nothing if it has ended already."""
        delete = pb.DeleteRangeRequest(key=request.leader.key)
        response = self._apply_as_leader(request, pb.RequestOp(request_delete_range=delete))
        return election.ResignResponse(header=response.header)

    def _apply_as_leader(
        self, request: election.ProclaimRequest | election.ResignRequest, operation: pb.RequestOp
    ) -> pb.TxnResponse:
        if not request.HasField("leader"):
            raise EtcdError(Code.UNKNOWN, '"leader" field must be provided')
        # A missing key compares as 0, which must not match.
        key, created = request.leader.key, request.leader.rev or -1
        is_leader = pb.Compare(key=key, target=pb.Compare.CREATE, create_revision=created)
        response = self._kv.txn(pb.TxnRequest(compare=[is_leader], success=[operation]))
        assert isinstance(response, pb.TxnResponse)  # noqa: S101 - it has no records
        return response

    def leader(self, request: election.LeaderRequest) -> election.LeaderResponse:
        """Return the current leader's key and value."""
        revision, first = self._queues.first(request.name + b"/")
        if first is None:
            raise EtcdError(Code.UNKNOWN, "election: no leader")
        return election.LeaderResponse(header=self._header(revision), kv=first)

    def observe(
        self,
        requests: Iterator[election.LeaderRequest],
        send: Callable[[election.LeaderResponse], None],
    ) -> None:
        """Send the current leader, and then each new leader and each value that it proclaims."""
        prefix = next(requests, election.LeaderRequest()).name + b"/"
        if len(prefix) > MAX_KEY_BYTES:  # the stream would keep it in memory
            raise server_error(Code.INVALID_ARGUMENT, "request is too large")
        key, revision, reported = b"", 0, 0

        def report(leader: pb.KeyValue, at_revision: int) -> None:
            nonlocal key, revision, reported
            key, revision = leader.key, at_revision
            if leader.mod_revision != reported:
                reported = leader.mod_revision
                send(election.LeaderResponse(header=self._header(revision), kv=leader))

        def on_first_candidate(event: pb.Event) -> bool:
            report(event.kv, event.kv.mod_revision)
            return False

        def on_leader_changed(event: pb.Event) -> bool:
            if event.type == pb.Event.PUT:
                report(event.kv, event.kv.mod_revision)
            return event.type == pb.Event.PUT

        while True:
            key = b""
            revision, first = self._queues.first(prefix, retries=True)
            if first is None:
                queue = pb.WatchCreateRequest(key=prefix, range_end=prefix_end(prefix))
                self._queues.watch([queue], revision, on_first_candidate)
            else:
                report(first, revision)
                del first
            if key:
                self._queues.watch([pb.WatchCreateRequest(key=key)], revision, on_leader_changed)
