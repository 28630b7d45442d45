"""Converts anchor's users and roles to etcd's, without giving anyone more than they had.

=====================================  ==========================================================
anchor                                 etcd
=====================================  ==========================================================
a user or a role                       the same name; a role ``root`` that is not an
                                       administrator's is renamed
an administrator                       has the role ``root``
a user's own grants                    a role ``user-NAME``
a bcrypt hash that came from etcd      the same hash
any other password, and tokens         none: etcd cannot verify their hashes
=====================================  ==========================================================
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.etcd.permissions import ROOT, to_permissions
from anchor.etcd.snapshot import snapshot_pb2

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.security.permissions import Permissions
    from anchor.security.users import Accounts

_BCRYPT_PREFIX = "$2"


def auth_buckets(
    accounts: Accounts, maybe_yield: Callable[[], object]
) -> dict[bytes, list[tuple[bytes, bytes]]]:
    """Return etcd's buckets for these accounts. Authentication is not enabled in them."""
    roles = dict(accounts.roles)
    renamed = {}
    if ROOT in roles and not roles[ROOT].administers:
        renamed[ROOT] = _unused_name(f"role-{ROOT}", roles)
        roles[renamed[ROOT]] = roles.pop(ROOT)
    users = []
    for name, user in sorted(accounts.users.items()):
        granted = {renamed.get(role, role) for role in user.roles if role in accounts.roles}
        if user.grants.administers or any(roles[role].administers for role in granted):
            granted.add(ROOT)
        if user.grants.reads or user.grants.writes:
            own_role = _unused_name(f"user-{name}", roles)
            roles[own_role] = user.grants
            granted.add(own_role)
        # An empty hash matches no password. Unlike ``no_password``, it lets the operator set one.
        password = user.password if user.password.startswith(_BCRYPT_PREFIX) else ""
        record = snapshot_pb2.User(
            name=name.encode(), password=password.encode(), roles=sorted(map(str.encode, granted))
        )
        users.append((name.encode(), record.SerializeToString()))
        maybe_yield()
    encoded = {ROOT.encode(): snapshot_pb2.Role(name=ROOT.encode()).SerializeToString()}
    for name, grants in roles.items():
        encoded[name.encode()] = _encode_role(name, grants)
        maybe_yield()
    return {
        # etcd treats revision 0 as a request without a user.
        b"auth": [(b"authRevision", (accounts.version + 1).to_bytes(8))],
        b"authUsers": users,
        b"authRoles": sorted(encoded.items()) if users or roles else [],
    }


def _encode_role(name: str, grants: Permissions) -> bytes:
    role = snapshot_pb2.Role(name=name.encode())
    # etcd searches a role's permissions by key.
    for each in sorted(to_permissions(grants), key=lambda permission: permission.key):
        role.permissions.add().MergeFromString(each.SerializeToString())
    return role.SerializeToString()


def _unused_name(name: str, roles: dict[str, Permissions]) -> str:
    while name in roles:
        name += "_"
    return name
