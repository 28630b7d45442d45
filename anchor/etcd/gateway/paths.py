"""Maps the gateway's URL paths to RPC methods."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.methods import METHODS

if TYPE_CHECKING:
    from anchor.etcd.methods import Method


_NAMES = {
    "kv/range": "KV/Range",
    "kv/put": "KV/Put",
    "kv/deleterange": "KV/DeleteRange",
    "kv/txn": "KV/Txn",
    "kv/compaction": "KV/Compact",
    "watch": "Watch/Watch",
    "lease/grant": "Lease/LeaseGrant",
    "lease/revoke": "Lease/LeaseRevoke",
    "lease/keepalive": "Lease/LeaseKeepAlive",
    "lease/timetolive": "Lease/LeaseTimeToLive",
    "lease/leases": "Lease/LeaseLeases",
    "kv/lease/revoke": "Lease/LeaseRevoke",
    "kv/lease/timetolive": "Lease/LeaseTimeToLive",
    "kv/lease/leases": "Lease/LeaseLeases",
    "cluster/member/list": "Cluster/MemberList",
    "maintenance/status": "Maintenance/Status",
    "maintenance/alarm": "Maintenance/Alarm",
    "cluster/member/add": "Cluster/MemberAdd",
    "cluster/member/remove": "Cluster/MemberRemove",
    "cluster/member/update": "Cluster/MemberUpdate",
    "cluster/member/promote": "Cluster/MemberPromote",
    "maintenance/defragment": "Maintenance/Defragment",
    "maintenance/hash": "Maintenance/Hash",
    "maintenance/hashkv": "Maintenance/HashKV",
    "maintenance/snapshot": "Maintenance/Snapshot",
    "maintenance/transfer-leadership": "Maintenance/MoveLeader",
    "auth/authenticate": "Auth/Authenticate",
    "auth/status": "Auth/AuthStatus",
    "lock/lock": "Lock/Lock",
    "lock/unlock": "Lock/Unlock",
    "election/campaign": "Election/Campaign",
    "election/proclaim": "Election/Proclaim",
    "election/leader": "Election/Leader",
    "election/observe": "Election/Observe",
    "election/resign": "Election/Resign",
}
_BY_NAME = {path.rpartition(".")[2]: method for path, method in METHODS.items()}

PATHS: dict[str, Method] = {path: _BY_NAME[name] for path, name in _NAMES.items()}
"""The method for each path below ``/v3/``. All use POST."""

_UNSUPPORTED = frozenset(
    f"{service}/{method}"
    for service, methods in {
        "maintenance": "downgrade",
        "auth": "enable disable",
        "auth/user": "add get list delete changepw grant revoke",
        "auth/role": "add get list delete grant revoke",
    }.items()
    for method in methods.split()
)


def method_at(path: str) -> Method:
    """Return the method for a path. Raises an EtcdError if it is unknown or unsupported."""
    method = PATHS.get(path)
    if method is not None:
        return method
    if path in _UNSUPPORTED:
        raise EtcdError(Code.UNIMPLEMENTED, f"anchor has no {path}; see `anchor.pyz help etcd`")
    raise EtcdError(Code.NOT_FOUND, "Not Found")
