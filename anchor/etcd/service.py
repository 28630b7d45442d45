"""Assembles the KV, Watch, Lease, Cluster and Auth services into one object."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from anchor.etcd.context import ServiceContext
from anchor.etcd.methods import AUTH_METHODS
from anchor.etcd.services.auth import AuthService
from anchor.etcd.services.cluster import ClusterService
from anchor.etcd.services.health import HealthService
from anchor.etcd.services.kv import KvService
from anchor.etcd.services.lease import LeaseService
from anchor.etcd.services.locks import LockService
from anchor.etcd.services.maintenance import MaintenanceService
from anchor.etcd.services.members import MemberService
from anchor.etcd.services.watch import WatchService
from anchor.settings import MAX_VALUE_BYTES, WATCH_PROGRESS_MS

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.etcd.services.auth import UserAdmin
    from anchor.node.monitoring.limit_monitor import LimitMonitor
    from anchor.node.store import Store


class EtcdService:
    """Has a function for each method of :mod:`anchor.etcd.methods`.

    ``user_admin`` stores users, roles and activated alarms.
    ``timeout_seconds`` applies to unary requests. Beyond ``max_sessions`` leases and sessions, a
    grant may be refused. ``max_value_bytes`` limits values, in addition to etcd's request
    size limit. ``progress_seconds`` is the interval of progress notifications for idle watches.
    ``random_bytes`` must be cryptographically secure. ``monitor`` reports the limits on watches.
    """

    def __init__(  # noqa: PLR0913 - limits and injected dependencies
        self,
        store: Store,
        timeout_seconds: float = 5.0,
        max_sessions: int = 10_000,
        max_value_bytes: int = MAX_VALUE_BYTES,
        *,
        user_admin: UserAdmin,
        progress_seconds: float = WATCH_PROGRESS_MS / 1000,
        random_bytes: Callable[[int], bytes] = os.urandom,
        monitor: LimitMonitor | None = None,
    ) -> None:
        context = ServiceContext(store, timeout_seconds)
        kv = KvService(context, max_value_bytes)
        self.range, self.put = kv.range, kv.put
        self.delete_range, self.txn = kv.delete_range, kv.txn
        self.compact, self.range_stream = kv.compact, kv.range_stream
        watches = WatchService(context, progress_seconds)
        self.watch = watches.watch
        if monitor is not None:
            monitor.register(watches.use, watches.stream_use)
        leases = LeaseService(context, max_sessions, random_bytes)
        self.lease_grant, self.lease_revoke = leases.grant, leases.revoke
        self.lease_keep_alive, self.lease_leases = leases.keep_alive, leases.list
        self.lease_time_to_live = leases.time_to_live
        self.renew_lease = leases.renew  # handles one request of a keepalive stream
        locks = LockService(context, kv, leases, watches, max_sessions)
        self.lock, self.unlock, self.campaign = locks.lock, locks.unlock, locks.campaign
        self.proclaim, self.resign = locks.proclaim, locks.resign
        self.leader, self.observe = locks.leader, locks.observe
        maintenance = MaintenanceService(context)
        self.snapshot, self.defragment = maintenance.snapshot, maintenance.defragment
        self.hash, self.hash_kv = maintenance.hash, maintenance.hash_kv
        members = MemberService(context, "https" if user_admin.requires_tls else "http")
        self.member_list, self.move_leader = members.member_list, members.move_leader
        self.member_add, self.member_remove = members.member_add, members.member_remove
        self.member_update, self.member_promote = members.member_update, members.member_promote
        health = HealthService(context)
        self.health_check, self.health_watch = health.check, health.watch
        cluster = ClusterService(context, user_admin)
        self.status, self.alarm = cluster.status, cluster.alarm
        auth = AuthService(context, user_admin)
        self.authenticate, self.auth_status = auth.authenticate, auth.auth_status
        for method in AUTH_METHODS.values():
            setattr(self, method.name, getattr(auth, method.name))
