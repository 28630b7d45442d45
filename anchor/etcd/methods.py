"""The table of RPC methods by gRPC path, which the gRPC server and the JSON gateway share.

Each entry names a method of :class:`Service`. A streaming method receives a blocking iterator of
requests, which ends when the client half-closes, and a ``send`` function, which blocks while the
client is not reading. The stream ends when the method returns or raises, not at the last request.
If the client disconnects, the method's greenlet is killed with GreenletExit, so clean up in
``finally``.

The server handles metadata. With ``hasleader: true`` it runs a streaming method inside
``require_leader``, and calls ``check_leader`` before a unary one
(:mod:`anchor.etcd.require_leader`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.services.txn_limits import parse_txn

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from google.protobuf.message import Message

    from anchor.etcd.watch.sending import Send


class Call(NamedTuple):
    """An RPC method: its request type, and the name of the Service method that implements it."""

    request: type[Message]
    name: str
    streams: bool = False

    @property
    def parse(self) -> Callable[[bytes], Message]:
        """The function that parses a request. It raises DecodeError or an EtcdError."""
        return parse_txn if self.request is pb.TxnRequest else self.request.FromString


CALLS = {
    "/etcdserverpb.KV/Range": Call(pb.RangeRequest, "range"),
    "/etcdserverpb.KV/Put": Call(pb.PutRequest, "put"),
    "/etcdserverpb.KV/DeleteRange": Call(pb.DeleteRangeRequest, "delete_range"),
    "/etcdserverpb.KV/Txn": Call(pb.TxnRequest, "txn"),
    "/etcdserverpb.KV/Compact": Call(pb.CompactionRequest, "compact"),
    "/etcdserverpb.Watch/Watch": Call(pb.WatchRequest, "watch", streams=True),
    "/etcdserverpb.Lease/LeaseGrant": Call(pb.LeaseGrantRequest, "lease_grant"),
    "/etcdserverpb.Lease/LeaseRevoke": Call(pb.LeaseRevokeRequest, "lease_revoke"),
    "/etcdserverpb.Lease/LeaseKeepAlive": Call(
        pb.LeaseKeepAliveRequest, "lease_keep_alive", streams=True
    ),
    "/etcdserverpb.Lease/LeaseTimeToLive": Call(pb.LeaseTimeToLiveRequest, "lease_time_to_live"),
    "/etcdserverpb.Lease/LeaseLeases": Call(pb.LeaseLeasesRequest, "lease_leases"),
    "/etcdserverpb.Cluster/MemberList": Call(pb.MemberListRequest, "member_list"),
    "/etcdserverpb.Maintenance/Status": Call(pb.StatusRequest, "status"),
    "/etcdserverpb.Maintenance/Alarm": Call(pb.AlarmRequest, "alarm"),
    "/etcdserverpb.Auth/Authenticate": Call(pb.AuthenticateRequest, "authenticate"),
    "/etcdserverpb.Auth/AuthStatus": Call(pb.AuthStatusRequest, "auth_status"),
}

AUTH_CALLS = {
    "/etcdserverpb.Auth/AuthEnable": Call(pb.AuthEnableRequest, "auth_enable"),
    "/etcdserverpb.Auth/AuthDisable": Call(pb.AuthDisableRequest, "auth_disable"),
    "/etcdserverpb.Auth/UserAdd": Call(pb.AuthUserAddRequest, "user_add"),
    "/etcdserverpb.Auth/UserGet": Call(pb.AuthUserGetRequest, "user_get"),
    "/etcdserverpb.Auth/UserList": Call(pb.AuthUserListRequest, "user_list"),
    "/etcdserverpb.Auth/UserDelete": Call(pb.AuthUserDeleteRequest, "user_delete"),
    "/etcdserverpb.Auth/UserChangePassword": Call(
        pb.AuthUserChangePasswordRequest, "user_change_password"
    ),
    "/etcdserverpb.Auth/UserGrantRole": Call(pb.AuthUserGrantRoleRequest, "user_grant_role"),
    "/etcdserverpb.Auth/UserRevokeRole": Call(pb.AuthUserRevokeRoleRequest, "user_revoke_role"),
    "/etcdserverpb.Auth/RoleAdd": Call(pb.AuthRoleAddRequest, "role_add"),
    "/etcdserverpb.Auth/RoleGet": Call(pb.AuthRoleGetRequest, "role_get"),
    "/etcdserverpb.Auth/RoleList": Call(pb.AuthRoleListRequest, "role_list"),
    "/etcdserverpb.Auth/RoleDelete": Call(pb.AuthRoleDeleteRequest, "role_delete"),
    "/etcdserverpb.Auth/RoleGrantPermission": Call(
        pb.AuthRoleGrantPermissionRequest, "role_grant_permission"
    ),
    "/etcdserverpb.Auth/RoleRevokePermission": Call(
        pb.AuthRoleRevokePermissionRequest, "role_revoke_permission"
    ),
}


"""The methods for users and roles, which a service has only if authorization is enabled."""


class Service(Protocol):
    """The implementation of the methods. They raise only EtcdError."""

    def range(self, request: pb.RangeRequest) -> pb.RangeResponse: ...
    def put(self, request: pb.PutRequest) -> pb.PutResponse: ...
    def delete_range(self, request: pb.DeleteRangeRequest) -> pb.DeleteRangeResponse: ...
    def txn(self, request: pb.TxnRequest) -> pb.TxnResponse: ...
    def compact(self, request: pb.CompactionRequest) -> pb.CompactionResponse: ...
    def watch(
        self, requests: Iterator[pb.WatchRequest], send: Send, *, as_json: bool = False
    ) -> None: ...
    def lease_grant(self, request: pb.LeaseGrantRequest) -> pb.LeaseGrantResponse: ...
    def lease_revoke(self, request: pb.LeaseRevokeRequest) -> pb.LeaseRevokeResponse: ...
    def lease_keep_alive(
        self,
        requests: Iterator[pb.LeaseKeepAliveRequest],
        send: Callable[[pb.LeaseKeepAliveResponse], None],
    ) -> None: ...
    def lease_time_to_live(
        self, request: pb.LeaseTimeToLiveRequest
    ) -> pb.LeaseTimeToLiveResponse: ...
    def lease_leases(self, request: pb.LeaseLeasesRequest) -> pb.LeaseLeasesResponse: ...
    def member_list(self, request: pb.MemberListRequest) -> pb.MemberListResponse: ...
    def status(self, request: pb.StatusRequest) -> pb.StatusResponse: ...
    def alarm(self, request: pb.AlarmRequest) -> pb.AlarmResponse: ...
    def authenticate(self, request: pb.AuthenticateRequest) -> pb.AuthenticateResponse: ...
    def auth_status(self, request: pb.AuthStatusRequest) -> pb.AuthStatusResponse: ...


def handler_of(service: Service, name: str) -> Callable[..., Any]:
    """Return the method that a server calls for the call with this name.

    A call whose response can be large has a ``streamed_`` variant. That variant returns a message
    or a :class:`~anchor.etcd.responses.large.LargeResponse`, which the server sends in chunks.
    """
    handler: Callable[..., Any] = vars(service).get(f"streamed_{name}") or getattr(service, name)
    return handler
