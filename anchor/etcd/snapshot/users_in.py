"""Maps etcd's users and roles to access records. A permission is never widened to fit."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from anchor.etcd.errors import EtcdError
from anchor.etcd.permissions import ROOT, permission_range
from anchor.etcd.snapshot import snapshot_pb2 as pb
from anchor.etcd.snapshot.errors import quoted
from anchor.security.passwords import MAX_BCRYPT_COST, is_bcrypt_hash
from anchor.security.permissions import Permissions
from anchor.security.users import ADMINISTRATOR, ROLE, USER, User, encode_role, is_valid_name

if TYPE_CHECKING:
    from collections.abc import Iterable

    from anchor.fsm import KeyRange

_Permission = pb.Role.Permission
_BAD_NAME = "a name has up to 64 letters, digits, and . _ @ -, a letter or digit first"


@dataclass(slots=True)
class MappedAccounts:
    """The users and roles that were mapped, and one line for everything that was not."""

    users: dict[str, User] = field(default_factory=dict)
    roles: dict[str, Permissions] = field(default_factory=dict)
    omitted: list[str] = field(default_factory=list)

    def records(self) -> dict[bytes, bytes]:
        """Return the access records by name."""
        users = {USER + name.encode(): user.encode() for name, user in self.users.items()}
        roles = {ROLE + name.encode(): encode_role(role) for name, role in self.roles.items()}
        return users | roles


def map_accounts(users: Iterable[pb.User], roles: Iterable[pb.Role]) -> MappedAccounts:
    """Return the users and roles as if they had been created through the Auth service."""
    accounts = MappedAccounts()
    for role in roles:
        _add_role(accounts, role)
    for user in users:
        _add_user(accounts, user)
    return accounts


def _add_role(accounts: MappedAccounts, role: pb.Role) -> None:
    name = role.name.decode("latin-1")
    if not is_valid_name(name):
        accounts.omitted.append(f"the role {quoted(role.name)}: {_BAD_NAME}")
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
    name, subject = user.name.decode("latin-1"), f"the user {quoted(user.name)}"
    is_root = ROOT.encode() in user.roles
    if not is_valid_name(name):
        accounts.omitted.append(f"{subject}: {_BAD_NAME}")
        return
    if name == ADMINISTRATOR and not is_root:  # a node with --secure would give it all permissions
        accounts.omitted.append(f"{subject}: this is the name of anchor's administrator")
        return
    if is_root:  # etcd grants this role even if it was never created
        accounts.roles[ROOT] = Permissions(administers=True)
    roles = set()
    for role in user.roles:
        if role.decode("latin-1") in accounts.roles:
            roles.add(role.decode())
        else:
            accounts.omitted.append(f"the role {quoted(role)} of {subject}: it was not restored")
    password = "" if user.options.no_password else user.password.decode("latin-1")
    if password and not is_bcrypt_hash(password):
        accounts.omitted.append(
            f"the password of {subject}: it is not a bcrypt hash with a cost of at most "
            f"{MAX_BCRYPT_COST}; set it with etcdctl user passwd"
        )
        password = ""
    accounts.users[name] = User(roles=tuple(sorted(roles)), password=password)
