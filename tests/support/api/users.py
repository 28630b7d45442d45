"""Creates test users whose tokens are their names."""

from __future__ import annotations

import os

from anchor.api.store import ApiStore, with_authorization
from anchor.etcd.service import EtcdService
from anchor.fsm import SetAccess, encode_command
from anchor.node.store import Store
from anchor.security.access_policy import Policy
from anchor.security.permissions import Permissions, prefix_range
from anchor.security.users import USER, Token, User, hash_token, token_record_name
from tests.support.api.stores import NodeStore


def set_access(store: NodeStore, *changes: tuple[bytes, bytes]) -> None:
    """Write access records."""
    command = SetAccess(store.machine.access_version, changes)
    store.commit(encode_command(command))


def user_records(name: str, permissions: Permissions) -> list[tuple[bytes, bytes]]:
    """Return the access records of a user with a token that equals its name."""
    token = token_record_name(hash_token(name.encode())), Token(name).encode()
    return [(USER + name.encode(), User(permissions).encode()), token]


def add_user(store: NodeStore, name: str, permissions: Permissions) -> None:
    """Create a user with a token that equals its name."""
    set_access(store, *user_records(name, permissions))


def delete_user(store: NodeStore, key: bytes) -> None:
    """Delete the user that a key ``expel-NAME`` names."""
    set_access(store, (USER + key.removeprefix(b"expel-"), b""))


def as_plain_node(store: Store) -> ApiStore:
    """Wrap the store as a node without ``--secure`` does."""
    return with_authorization(store, Policy(is_secure=False), 1.0)


def plain_service(store: Store, timeout_seconds: float = 5.0, **limits: int) -> EtcdService:
    """Return the etcd service of a node without ``--secure``."""
    wrapped = with_authorization(store, Policy(is_secure=False), timeout_seconds)
    return EtcdService(wrapped, timeout_seconds, user_admin=wrapped.user_admin, **limits)


def with_test_users(store: NodeStore) -> ApiStore:
    """Wrap the store in authorization, which requires a token if ``TEST_USERS`` is set."""
    if "TEST_USERS" not in os.environ:
        return as_plain_node(store)
    for name in filter(None, os.environ["TEST_USERS"].split(",")):
        own = prefix_range(name.encode()), prefix_range(b"expel-")
        add_user(store, name, Permissions(own, own))
    if admin := os.environ.get("TEST_ADMIN"):
        add_user(store, admin, Permissions(administers=True))
    return with_authorization(store, Policy(), 1.0)
