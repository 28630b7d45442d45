"""Users for tests, whose tokens are their names."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from anchor.api.auth.authorized_store import judged
from anchor.fsm import SetAccess, encode_command
from anchor.security.access_policy import Policy
from anchor.security.permissions import Rights, span_of_prefix
from anchor.security.users import USER, Token, User, hash_of_token, token_name

if TYPE_CHECKING:
    from anchor.api.store import Store
    from tests.api.fakes import FakeStore


def set_access(store: FakeStore, *changes: tuple[bytes, bytes]) -> None:
    """Change access records."""
    command = SetAccess(store.machine.access_version, changes)
    store.write(encode_command(command), None, 1)


def meet(store: FakeStore, name: str, rights: Rights) -> None:
    """Let a user be known, and a token of its name."""
    token = token_name(hash_of_token(name.encode())), Token(name).encode()
    set_access(store, (USER + name.encode(), User(rights).encode()), token)


def expel(store: FakeStore, key: bytes) -> None:
    """Let the user be known no more that a key ``expel-NAME`` names."""
    set_access(store, (USER + key.removeprefix(b"expel-"), b""))


def with_people(store: FakeStore) -> Store:
    """Give a store that judges callers, if the environment names any."""
    if "TEST_USERS" not in os.environ:
        return store
    for name in filter(None, os.environ["TEST_USERS"].split(",")):
        own = span_of_prefix(name.encode()), span_of_prefix(b"expel-")
        meet(store, name, Rights(own, own))
    if admin := os.environ.get("TEST_ADMIN"):
        meet(store, admin, Rights(administers=True))
    return judged(store, Policy(), 1.0)
