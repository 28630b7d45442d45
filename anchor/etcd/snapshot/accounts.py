"""Converts users and roles from and to etcd's. A permission is never widened to fit."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from anchor.etcd.errors import EtcdError
from anchor.etcd.permissions import ROOT, permission_range, to_permissions
from anchor.etcd.snapshot import snapshot_pb2 as pb
from anchor.etcd.snapshot.bbolt import quoted
from anchor.security.names import NAME_RULE, is_valid_name
from anchor.security.passwords import MAX_BCRYPT_COST, is_bcrypt_hash
from anchor.security.permissions import Permissions
from anchor.security.users import (
    ADMINISTRATOR,
    IMPLIED_ROOT,
    NO_PASSWORD,
    ROLE,
    USER,
    Accounts,
    User,
    encode_role,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.fsm import KeyRange


_Permission = pb.Role.Permission


@dataclass(slots=True)
class MappedAccounts:
    """The users and roles that were mapped, and one line for everything that was not."""

    users: dict[str, User] = field(default_factory=dict)
    roles: dict[str, Permissions] = field(default_factory=dict)
    omitted: list[str] = field(default_factory=list)
    is_root_implied: bool = False
    is_auth_enabled: bool = False

    @property
    def is_root_locked_out(self) -> bool:
        """Whether clients must log in, but the user root has no password."""
        return self.is_auth_enabled and not self.users.get(ROOT, User()).has_password

    def records(self) -> dict[bytes, bytes]:
        """Return the access records by name."""
        users = {USER + name.encode(): user.encode() for name, user in self.users.items()}
        roles = {ROLE + name.encode(): encode_role(role) for name, role in self.roles.items()}
        implied = {IMPLIED_ROOT: b"{}"} if self.is_root_implied else {}
        auth = Accounts().with_auth(enabled=self.is_auth_enabled)
        return users | roles | implied | {name: each for name, each in auth.items() if each}


def map_accounts(
    users: Iterable[pb.User], roles: Iterable[pb.Role], *, is_auth_enabled: bool = False
) -> MappedAccounts:
    """Return the users and roles as if they had been created through the Auth service."""
    accounts = MappedAccounts(is_auth_enabled=is_auth_enabled)
    for role in roles:
        _add_role(accounts, role)
    for user in users:
        _add_user(accounts, user)
    if accounts.is_root_locked_out and ROOT in accounts.users:
        # Unlike ``NO_PASSWORD``, an empty hash lets an administrator set a password.
        accounts.users[ROOT] = replace(accounts.users[ROOT], password="")
    return accounts


def _add_role(accounts: MappedAccounts, role: pb.Role) -> None:
    name = role.name.decode(errors="surrogateescape")
    if not is_valid_name(name):
        accounts.omitted.append(f"the role {quoted(role.name)}: {NAME_RULE}")
        return
    if name == ROOT:
        accounts.roles[name] = Permissions(administers=True)
        return
    reads: list[KeyRange] = []
    writes: list[KeyRange] = []
    for permission in role.permissions:
        try:
            key_range = permission_range(permission.key, permission.range_end)
        except EtcdError:
            accounts.omitted.append(
                f"the permission of the role {quoted(role.name)} from {quoted(permission.key)} to "
                f"{quoted(permission.range_end)}: it is neither one key nor one prefix"
            )
            continue
        if permission.type in {_Permission.READ, _Permission.READWRITE}:
            reads.append(key_range)
        if permission.type in {_Permission.WRITE, _Permission.READWRITE}:
            writes.append(key_range)
    accounts.roles[name] = Permissions(tuple(reads), tuple(writes))


def _add_user(accounts: MappedAccounts, user: pb.User) -> None:
    name, subject = user.name.decode(errors="surrogateescape"), f"the user {quoted(user.name)}"
    is_root = ROOT.encode() in user.roles
    if not is_valid_name(name):
        accounts.omitted.append(f"{subject}: {NAME_RULE}")
        return
    if name == ADMINISTRATOR and not is_root:  # a node with --secure would give it all permissions
        accounts.omitted.append(f"{subject}: this is the name of anchor's administrator")
        return
    if is_root and ROOT not in accounts.roles:  # etcd grants this role even if it was never created
        accounts.is_root_implied = True
        accounts.roles[ROOT] = Permissions(administers=True)
    roles = set()
    for role in user.roles:
        if role.decode(errors="surrogateescape") in accounts.roles:
            roles.add(role.decode())
        else:
            accounts.omitted.append(f"the role {quoted(role)} of {subject}: it was not restored")
    password = user.password.decode("latin-1")
    if user.options.no_password:
        password = NO_PASSWORD
    elif password and not is_bcrypt_hash(password):
        accounts.omitted.append(
            f"the password of {subject}: it is not a bcrypt hash with a cost of at most "
            f"{MAX_BCRYPT_COST}; set it with etcdctl user passwd"
        )
        password = ""
    accounts.users[name] = User(roles=tuple(sorted(roles)), password=password)


_BCRYPT_PREFIX = "$2"


def auth_buckets(
    accounts: Accounts, maybe_yield: Callable[[], object]
) -> dict[bytes, list[tuple[bytes, bytes]]]:
    """Return etcd's buckets for these accounts. Authentication is not enabled in them.

    =====================================  ========================================================
    anchor                                 etcd
    =====================================  ========================================================
    a user or a role                       the same name; a role ``root`` that is not an
                                           administrator's is renamed
    an administrator                       has the role ``root``
    a user's own grants                    a role ``user-NAME``
    a bcrypt hash that came from etcd      the same hash
    any other password, and tokens         none: etcd cannot verify their hashes
    =====================================  ========================================================
    """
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
        record = pb.User(
            name=name.encode(), password=password.encode(), roles=sorted(map(str.encode, granted))
        )
        if user.password == NO_PASSWORD:
            record.options.no_password = True
        users.append((name.encode(), record.SerializeToString()))
        maybe_yield()
    encoded = {ROOT.encode(): pb.Role(name=ROOT.encode()).SerializeToString()}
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
    role = pb.Role(name=name.encode())
    # etcd searches a role's permissions by key.
    for each in sorted(to_permissions(grants), key=lambda permission: permission.key):
        role.permissions.add().MergeFromString(each.SerializeToString())
    return role.SerializeToString()


def _unused_name(name: str, roles: dict[str, Permissions]) -> str:
    while name in roles:
        name += "_"
    return name
