"""The gate: who is it, and may they.

A caller is known by a token, else by the user in its certificate, else it is nobody. What it may do
is looked up anew whenever the access records have changed, so a right that was taken back is gone
with the next request, and in the midst of one that waits.

What a route needs stands in :data:`NEEDS`; what is not there is refused. Most routes need no more
than that somebody is known: which keys they touch is judged where they touch them, by the store
that they are given (:mod:`anchor.api.auth.authorized_store`), so that none can forget it.
"""

from __future__ import annotations

from contextvars import ContextVar
from enum import Enum
from typing import TYPE_CHECKING, NamedTuple, Protocol

from anchor.security.permissions import ALL_RIGHTS, Rights
from anchor.security.users import Accounts, hash_of_token

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

_KNOWN_MAX = 1024


class Policy(NamedTuple):
    """What a node was told. ``is_permissive``: it still lets in who brings nothing."""

    is_permissive: bool = False


class AccessRecords(Protocol):
    """What the state machine has of them."""

    @property
    def access_version(self) -> int:
        """How often they were changed."""

    def access(self) -> Mapping[bytes, bytes]:
        """Give all of them by their names."""


class Need(Enum):
    """What a route needs of whoever calls it."""

    NOTHING = "nothing"  # probes have no token
    NAME = "a user that is known"
    STATE = "the right to see the state"
    ADMINISTRATION = "the right to administer"
    ACCOUNTS = "the right to manage users"  # and a name: nobody makes any while a node is open
    CALL = "what the call needs that it leads to"


NEEDS: Mapping[str, Mapping[str, Need]] = {
    "/": {"GET": Need.NAME},
    "/kv": {"GET": Need.NAME, "POST": Need.NAME, "DELETE": Need.NAME},
    "/kv/{key}": dict.fromkeys(("GET", "PUT", "POST", "DELETE"), Need.NAME),
    "/locks": {"GET": Need.NAME},
    "/watch": {"GET": Need.NAME},
    "/txn": {"POST": Need.NAME},
    "/compact": {"POST": Need.ADMINISTRATION},
    "/status": {"GET": Need.STATE},
    "/events": {"GET": Need.STATE},
    "/metrics": {"GET": Need.STATE},
    "/join": {"POST": Need.ADMINISTRATION},
    "/remove": {"POST": Need.ADMINISTRATION},
    # Clients find their way by these two.
    "/members": {"GET": Need.NAME, "POST": Need.ADMINISTRATION},
    "/leader": {"GET": Need.NAME, "POST": Need.ADMINISTRATION},
    "/members/{member_id}/promote": {"POST": Need.ADMINISTRATION},
    "/snapshot": {"GET": Need.ADMINISTRATION},
    "/sessions": {"POST": Need.NAME},
    "/sessions/{session}": {"DELETE": Need.NAME},
    "/sessions/{session}/keepalive": {"POST": Need.NAME},
    "/users": {"GET": Need.ACCOUNTS},
    "/users/{name}": dict.fromkeys(("GET", "POST", "DELETE"), Need.ACCOUNTS),
    "/users/{name}/tokens": {"POST": Need.ACCOUNTS},
    "/tokens/{token_id}": {"DELETE": Need.ACCOUNTS},
    "/livez": {"GET": Need.NOTHING},
    "/readyz": {"GET": Need.NOTHING},
    "/health": {"GET": Need.NOTHING},
    "/version": {"GET": Need.NOTHING},
    "/v3/{call:path}": {"POST": Need.CALL},
    "/v3beta/{call:path}": {"POST": Need.CALL},
}
"""By route and method; HEAD is as GET."""


CALL_NEEDS: Mapping[str, Need] = {
    "range": Need.NAME,
    "put": Need.NAME,
    "delete_range": Need.NAME,
    "txn": Need.NAME,
    "compact": Need.ADMINISTRATION,
    "watch": Need.NAME,
    "lease_grant": Need.NAME,
    "lease_revoke": Need.NAME,
    "lease_keep_alive": Need.NAME,
    "lease_time_to_live": Need.NAME,
    "lease_leases": Need.NAME,
    # Clients find their way by these two.
    "member_list": Need.NAME,
    "status": Need.NAME,
    "alarm": Need.STATE,
    # These are how somebody becomes known.
    "authenticate": Need.NOTHING,
    "auth_status": Need.NOTHING,
    **dict.fromkeys(
        (
            "auth_enable",
            "auth_disable",
            "user_add",
            "user_get",
            "user_list",
            "user_delete",
            "user_change_password",
            "user_grant_role",
            "user_revoke_role",
            "role_add",
            "role_get",
            "role_list",
            "role_delete",
            "role_grant_permission",
            "role_revoke_permission",
        ),
        Need.ACCOUNTS,
    ),
}
"""The same for etcd's calls, by the names of :class:`anchor.etcd.methods.Service`."""


def need_of(route: str, method: str) -> Need | None:
    """Give what a route needs; None if nobody has said so: then nobody may use it."""
    return NEEDS.get(route, {}).get("GET" if method == "HEAD" else method)


def meets(rights: Rights | None, need: Need, name: str) -> bool:
    """Whether somebody of this name, with these rights, may use what has this need."""
    if need is Need.NOTHING:
        return True
    if rights is None:
        return False
    if need is Need.STATE:
        return rights.sees_state
    if need is Need.ACCOUNTS:
        return rights.administers and bool(name)
    return need is Need.NAME or rights.administers


class Caller:
    """Whoever asks. ``rights`` are those of a version of the records; None: nobody is known.

    All keys that begin with one of ``reads`` may be read, and with one of ``writes`` written. There
    may be others, which the rights have.
    """

    __slots__ = ("certified", "hashed", "name", "reads", "rights", "token", "version", "writes")

    def __init__(
        self, token: bytes | None = None, hashed: bytes = b"", certified: str = ""
    ) -> None:
        self.token = token
        self.hashed = hashed
        self.certified = certified  # the user in its certificate
        self.name = ""
        self.version = -1
        self.give(None)

    def give(self, rights: Rights | None) -> None:
        """Let it have these rights."""
        self.rights = rights
        self.reads, self.writes = ((), ()) if rights is None else rights.prefixes()


NOBODY = Caller()
"""Whoever asks where nobody has said who asks. It may do nothing at all."""

current: ContextVar[Caller] = ContextVar("caller", default=NOBODY)
"""Who asks now, on this greenlet. One that is spawned on behalf of a caller has to be told."""


class Gate:
    """Knows callers, by the access records as they are here."""

    def __init__(
        self,
        records: AccessRecords,
        policy: Policy,
        is_other: Callable[[str], bool] = lambda _node_id: True,
    ) -> None:
        self.records = records
        self.policy = policy
        self._is_other = is_other  # whether another member is called so
        self._accounts = Accounts(-1)
        self._known: dict[tuple[bytes | None, str], Caller] = {}

    @property
    def accounts(self) -> Accounts:
        """All that the records say now."""
        version = self.records.access_version
        if self._accounts.version != version:
            self._accounts = Accounts.load(version, self.records.access())
        return self._accounts

    @property
    def is_open(self) -> bool:
        """Whether who brings nothing may do anything: until all members run without that."""
        return self.policy.is_permissive or any(map(self._is_other, self.accounts.open_nodes))

    def caller(self, token: bytes | None, certified: str = "") -> Caller:
        """Say who brings this token, and has this user in its certificate.

        Only who is known is remembered: whatever else is brought takes the same time.
        """
        brought = token, certified
        caller = self._known.get(brought)
        if caller is not None and caller.version == self.records.access_version:
            return caller
        hashed = hash_of_token(token or b"")
        caller = Caller(token, b"" if token is None else hashed, certified)
        self.renew(caller)
        if caller.rights is None:
            self._known.pop(brought, None)
        else:
            if len(self._known) >= _KNOWN_MAX:
                self._known.clear()
            self._known[brought] = caller
        return caller

    def renew(self, caller: Caller) -> None:
        """Look up anew what a caller may do."""
        if caller is NOBODY:
            return
        accounts = self.accounts
        caller.version = accounts.version
        if caller.hashed:
            token = accounts.tokens.get(caller.hashed)
            caller.name = (
                accounts.who_logged_in(caller.token or b"") if token is None else token.user
            )
        else:
            caller.name = caller.certified
            if not caller.certified:
                caller.give(ALL_RIGHTS if self.is_open else None)
                return
        caller.give(accounts.rights_of(caller.name))
