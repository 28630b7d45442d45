"""The table of RPC methods by gRPC path, which the gRPC server and the JSON gateway share.

Each entry names a function of the service. A unary one returns a message, or a ``LargeResponse``
that the server sends in chunks. A streaming one receives a blocking iterator of requests, which
ends when the client half-closes, and a ``send`` function, which blocks while the client is not
reading. The stream ends when the function returns or raises, not at the last request. If the client
disconnects, its greenlet is killed with GreenletExit, so clean up in ``finally``. A method that
streams only its responses takes its request with ``next(requests, DEFAULT)``.

A new method needs a row here, a URL in ``gateway/paths.py``, a requirement in
:data:`anchor.security.access_policy.CALL_REQUIREMENTS`, and a function in ``service.py``.

The server handles metadata. With ``hasleader: true`` it runs a streaming method inside
``require_leader``, and calls ``check_leader`` before a unary one
(:mod:`anchor.etcd.require_leader`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from anchor.etcd import election_pb2, health_pb2, lock_pb2
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.txn_limits import parse_txn

if TYPE_CHECKING:
    from collections.abc import Callable

    from google.protobuf.message import Message


class Method(NamedTuple):
    """An RPC method: its request type, and the name of the Service method that implements it."""

    request_type: type[Message]
    name: str
    is_streaming: bool = False

    @property
    def parse(self) -> Callable[[bytes], Message]:
        """The function that parses a request. It raises DecodeError or an EtcdError."""
        return parse_txn if self.request_type is pb.TxnRequest else self.request_type.FromString


METHODS = {
    "/etcdserverpb.KV/Range": Method(pb.RangeRequest, "range"),
    "/etcdserverpb.KV/RangeStream": Method(pb.RangeRequest, "range_stream", is_streaming=True),
    "/etcdserverpb.KV/Put": Method(pb.PutRequest, "put"),
    "/etcdserverpb.KV/DeleteRange": Method(pb.DeleteRangeRequest, "delete_range"),
    "/etcdserverpb.KV/Txn": Method(pb.TxnRequest, "txn"),
    "/etcdserverpb.KV/Compact": Method(pb.CompactionRequest, "compact"),
    "/etcdserverpb.Watch/Watch": Method(pb.WatchRequest, "watch", is_streaming=True),
    "/etcdserverpb.Lease/LeaseGrant": Method(pb.LeaseGrantRequest, "lease_grant"),
    "/etcdserverpb.Lease/LeaseRevoke": Method(pb.LeaseRevokeRequest, "lease_revoke"),
    "/etcdserverpb.Lease/LeaseKeepAlive": Method(
        pb.LeaseKeepAliveRequest, "lease_keep_alive", is_streaming=True
    ),
    "/etcdserverpb.Lease/LeaseTimeToLive": Method(pb.LeaseTimeToLiveRequest, "lease_time_to_live"),
    "/etcdserverpb.Lease/LeaseLeases": Method(pb.LeaseLeasesRequest, "lease_leases"),
    "/etcdserverpb.Cluster/MemberList": Method(pb.MemberListRequest, "member_list"),
    "/etcdserverpb.Cluster/MemberAdd": Method(pb.MemberAddRequest, "member_add"),
    "/etcdserverpb.Cluster/MemberRemove": Method(pb.MemberRemoveRequest, "member_remove"),
    "/etcdserverpb.Cluster/MemberUpdate": Method(pb.MemberUpdateRequest, "member_update"),
    "/etcdserverpb.Cluster/MemberPromote": Method(pb.MemberPromoteRequest, "member_promote"),
    "/etcdserverpb.Maintenance/Status": Method(pb.StatusRequest, "status"),
    "/etcdserverpb.Maintenance/Alarm": Method(pb.AlarmRequest, "alarm"),
    "/etcdserverpb.Maintenance/Defragment": Method(pb.DefragmentRequest, "defragment"),
    "/etcdserverpb.Maintenance/Hash": Method(pb.HashRequest, "hash"),
    "/etcdserverpb.Maintenance/HashKV": Method(pb.HashKVRequest, "hash_kv"),
    "/etcdserverpb.Maintenance/Snapshot": Method(pb.SnapshotRequest, "snapshot", is_streaming=True),
    "/etcdserverpb.Maintenance/MoveLeader": Method(pb.MoveLeaderRequest, "move_leader"),
    "/etcdserverpb.Auth/Authenticate": Method(pb.AuthenticateRequest, "authenticate"),
    "/etcdserverpb.Auth/AuthStatus": Method(pb.AuthStatusRequest, "auth_status"),
    "/v3lockpb.Lock/Lock": Method(lock_pb2.LockRequest, "lock"),
    "/v3lockpb.Lock/Unlock": Method(lock_pb2.UnlockRequest, "unlock"),
    "/v3electionpb.Election/Campaign": Method(election_pb2.CampaignRequest, "campaign"),
    "/v3electionpb.Election/Proclaim": Method(election_pb2.ProclaimRequest, "proclaim"),
    "/v3electionpb.Election/Leader": Method(election_pb2.LeaderRequest, "leader"),
    "/v3electionpb.Election/Observe": Method(
        election_pb2.LeaderRequest, "observe", is_streaming=True
    ),
    "/v3electionpb.Election/Resign": Method(election_pb2.ResignRequest, "resign"),
    "/grpc.health.v1.Health/Check": Method(health_pb2.HealthCheckRequest, "health_check"),
    "/grpc.health.v1.Health/Watch": Method(
        health_pb2.HealthCheckRequest, "health_watch", is_streaming=True
    ),
}

WAITING_METHODS = frozenset({"lock", "campaign"})
"""The unary methods that wait indefinitely. They are cancelled and limited like streaming ones."""

READ_METHODS = frozenset({
    "range", "range_stream", "watch", "lease_time_to_live", "lease_leases", "member_list", "status",
    "hash", "hash_kv", "snapshot", "leader", "observe", "health_check", "health_watch",
    "auth_status", "user_get", "user_list", "role_get", "role_list",
})  # fmt: skip
"""The methods that never change anything."""

TIMED_METHODS = {
    method.name: path.rpartition("/")[2]
    for path, method in METHODS.items()
    if path.startswith(("/etcdserverpb.KV/", "/etcdserverpb.Lease/"))
    or method.name in {"unlock", "proclaim", "leader", "resign", "authenticate"}
}
"""The methods that are reported when they are slow, with their names in etcd's API."""

AUTH_METHODS = {
    "/etcdserverpb.Auth/AuthEnable": Method(pb.AuthEnableRequest, "auth_enable"),
    "/etcdserverpb.Auth/AuthDisable": Method(pb.AuthDisableRequest, "auth_disable"),
    "/etcdserverpb.Auth/UserAdd": Method(pb.AuthUserAddRequest, "user_add"),
    "/etcdserverpb.Auth/UserGet": Method(pb.AuthUserGetRequest, "user_get"),
    "/etcdserverpb.Auth/UserList": Method(pb.AuthUserListRequest, "user_list"),
    "/etcdserverpb.Auth/UserDelete": Method(pb.AuthUserDeleteRequest, "user_delete"),
    "/etcdserverpb.Auth/UserChangePassword": Method(
        pb.AuthUserChangePasswordRequest, "user_change_password"
    ),
    "/etcdserverpb.Auth/UserGrantRole": Method(pb.AuthUserGrantRoleRequest, "user_grant_role"),
    "/etcdserverpb.Auth/UserRevokeRole": Method(pb.AuthUserRevokeRoleRequest, "user_revoke_role"),
    "/etcdserverpb.Auth/RoleAdd": Method(pb.AuthRoleAddRequest, "role_add"),
    "/etcdserverpb.Auth/RoleGet": Method(pb.AuthRoleGetRequest, "role_get"),
    "/etcdserverpb.Auth/RoleList": Method(pb.AuthRoleListRequest, "role_list"),
    "/etcdserverpb.Auth/RoleDelete": Method(pb.AuthRoleDeleteRequest, "role_delete"),
    "/etcdserverpb.Auth/RoleGrantPermission": Method(
        pb.AuthRoleGrantPermissionRequest, "role_grant_permission"
    ),
    "/etcdserverpb.Auth/RoleRevokePermission": Method(
        pb.AuthRoleRevokePermissionRequest, "role_revoke_permission"
    ),
}
"""The methods for users and roles, which the JSON gateway does not serve."""


type Service = Any
"""An object that has a function for each method's name. These raise only EtcdError."""
