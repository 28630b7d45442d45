"""Maps the gateway's URL paths to RPC methods."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.methods import CALLS

if TYPE_CHECKING:
    from anchor.etcd.methods import Call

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
    "auth/authenticate": "Auth/Authenticate",
    "auth/status": "Auth/AuthStatus",
}

PATHS: dict[str, Call] = {path: CALLS[f"/etcdserverpb.{name}"] for path, name in _NAMES.items()}
"""The method for each path below ``/v3/``. All use POST."""

_MISSING = frozenset(
    f"{service}/{call}"
    for service, calls in {
        "cluster/member": "add remove update promote",
        "maintenance": "defragment hash snapshot transfer-leadership downgrade",
        "auth": "enable disable",
        "auth/user": "add get list delete changepw grant revoke",
        "auth/role": "add get list delete grant revoke",
        "lock": "lock unlock",
        "election": "campaign proclaim leader observe resign",
    }.items()
    for call in calls.split()
)


def call_at(path: str) -> Call:
    """Return the method for a path. Raises an EtcdError if it is unknown or unsupported."""
    call = PATHS.get(path)
    if call is not None:
        return call
    if path in _MISSING:
        raise EtcdError(Code.UNIMPLEMENTED, f"anchor has no {path}; see `anchor.pyz help etcd`")
    raise EtcdError(Code.NOT_FOUND, "Not Found")
