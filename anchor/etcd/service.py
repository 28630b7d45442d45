"""Assembles the KV, Watch, Lease, Cluster and Auth services into one object."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.context import Member
from anchor.etcd.methods import AUTH_CALLS, CALLS
from anchor.etcd.responses.large import whole
from anchor.etcd.services.auth import Users
from anchor.etcd.services.cluster import Cluster
from anchor.etcd.services.kv import Keys
from anchor.etcd.services.lease import Leases
from anchor.etcd.watch.service import Watching
from anchor.settings import MAX_VALUE_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.etcd.services.auth import Registrar
    from anchor.etcd.store import Store


_ANYWHERE = [CALLS[f"/etcdserverpb.Auth/{name}"] for name in ("Authenticate", "AuthStatus")]


class EtcdService:
    """The :class:`~anchor.etcd.methods.Service` of a node.

    ``user_admin`` is passed if authorization is enabled, and adds the methods for users and roles.
    ``timeout_seconds`` applies to unary requests. Beyond ``max_sessions`` leases and sessions, the
    least recently used is evicted. ``max_value_bytes`` limits values, in addition to etcd's request
    size limit. ``random_bytes`` must be cryptographically secure.
    """

    def __init__(  # noqa: PLR0913 - limits and injected dependencies
        self,
        store: Store,
        timeout_seconds: float = 5.0,
        max_sessions: int = 10_000,
        max_value_bytes: int = MAX_VALUE_BYTES,
        registrar: Registrar | None = None,
        *,
        random_bytes: Callable[[int], bytes] = os.urandom,
    ) -> None:
        member = Member(store, timeout_seconds)
        keys = Keys(member, max_value_bytes)
        self.streamed_range, self.streamed_put = keys.range, keys.put
        self.streamed_delete_range, self.streamed_txn = keys.delete_range, keys.txn
        self.compact = keys.compact
        self.watch = Watching(member).watch
        leases = Leases(member, max_sessions, random_bytes)
        self.lease_grant, self.lease_revoke = leases.grant, leases.revoke
        self.lease_keep_alive, self.lease_leases = leases.keep_alive, leases.list
        self.lease_time_to_live = leases.time_to_live
        self.renew_lease = leases.renew  # handles one request of a keepalive stream
        encrypts = registrar is not None and registrar.encrypts
        cluster = Cluster(member, "https" if encrypts else "http")
        self.member_list = cluster.member_list
        self.status, self.alarm = cluster.status, cluster.alarm
        self.authenticate, self.auth_status = cluster.authenticate, cluster.auth_status
        if registrar is not None:
            users = Users(member, registrar)
            for call in (*AUTH_CALLS.values(), *_ANYWHERE):
                setattr(self, call.name, getattr(users, call.name))

    # Callers in this process get whole messages. Servers use ``methods.get_handler``.

    def range(self, request: pb.RangeRequest) -> pb.RangeResponse:
        """Read keys."""
        return whole(pb.RangeResponse, self.streamed_range(request))

    def put(self, request: pb.PutRequest) -> pb.PutResponse:
        """Write a key."""
        return whole(pb.PutResponse, self.streamed_put(request))

    def delete_range(self, request: pb.DeleteRangeRequest) -> pb.DeleteRangeResponse:
        """Delete keys."""
        return whole(pb.DeleteRangeResponse, self.streamed_delete_range(request))

    def txn(self, request: pb.TxnRequest) -> pb.TxnResponse:
        """Execute a transaction."""
        return whole(pb.TxnResponse, self.streamed_txn(request))
