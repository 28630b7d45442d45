"""Identifies callers and defines what each route and etcd call requires of them.

A caller is identified by its token, or else by the user in its certificate, or else is anonymous.
Its permissions are looked up again whenever the access records change, so a revocation applies to
the next request and to requests that are waiting.

:data:`NEEDS` lists the requirement of each route, and unlisted routes are denied. Most routes only
require a known user. The keys that they touch are checked by the store that handlers are given
(:mod:`anchor.api.auth.authorized_store`), so that no handler can omit the check.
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
    """A node's security settings. A permissive node also accepts clients without credentials."""

    is_permissive: bool = False


class AccessRecords(Protocol):
    """The replicated records of users, roles and tokens in the state machine."""

    @property
    def access_version(self) -> int:
        """The number of changes to the records so far."""

    def access(self) -> Mapping[bytes, bytes]:
        """Return all records by name."""


class Need(Enum):
    """What a route requires of its caller. The values appear in error messages."""

    NOTHING = "nothing"  # health probes have no token
    NAME = "a known user"
    STATE = "permission to see the state"
    ADMINISTRATION = "permission to administer"
    ACCOUNTS = "permission to manage users"  # and a user name, even in permissive mode
    CALL = "the requirement of the etcd call"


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
    # Clients use these two for discovery.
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
"""Requirements by route and method. HEAD is treated as GET."""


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
    # Clients use these two for discovery.
    "member_list": Need.NAME,
    "status": Need.NAME,
    "alarm": Need.STATE,
    # Clients use these to log in.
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
"""Requirements of etcd calls, by the method names of :class:`anchor.etcd.methods.Service`."""


def need_of(route: str, method: str) -> Need | None:
    """Return a route's requirement, or None if it has none defined and must be denied."""
    return NEEDS.get(route, {}).get("GET" if method == "HEAD" else method)


def meets(rights: Rights | None, need: Need, name: str) -> bool:
    """Return whether a user with this name and these permissions meets a requirement."""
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
    """A client's identity, and its permissions as of one ``version`` of the access records.

    ``permissions`` is None if the client is not authenticated. ``reads`` and ``writes`` are
    prefixes that it may read and write. They serve as a fast check; ``permissions`` may allow
    further keys.
    """

    __slots__ = ("certified", "hashed", "name", "reads", "rights", "token", "version", "writes")

    def __init__(
        self, token: bytes | None = None, hashed: bytes = b"", certified: str = ""
    ) -> None:
        self.token = token
        self.hashed = hashed
        self.certified = certified  # the user named in its certificate
        self.name = ""
        self.version = -1
        self.give(None)

    def give(self, rights: Rights | None) -> None:
        """Set the permissions and the prefixes derived from them."""
        self.rights = rights
        self.reads, self.writes = ((), ()) if rights is None else rights.prefixes()


NOBODY = Caller()
"""The caller where none has been set. It has no permissions, even in permissive mode."""

current: ContextVar[Caller] = ContextVar("caller", default=NOBODY)
"""The caller on this greenlet. A greenlet spawned for a caller must be given its context."""


class Gate:
    """Resolves credentials to callers, using this node's copy of the access records."""

    def __init__(
        self,
        records: AccessRecords,
        policy: Policy,
        is_other: Callable[[str], bool] = lambda _node_id: True,
    ) -> None:
        self.records = records
        self.policy = policy
        self._is_other = is_other  # whether an id belongs to another current member
        self._accounts = Accounts(-1)
        self._known: dict[tuple[bytes | None, str], Caller] = {}

    @property
    def accounts(self) -> Accounts:
        """The decoded access records, reloaded if they have changed."""
        version = self.records.access_version
        if self._accounts.version != version:
            self._accounts = Accounts.load(version, self.records.access())
        return self._accounts

    @property
    def is_open(self) -> bool:
        """Whether anonymous clients have full access, as they do while any member is permissive."""
        return self.policy.is_permissive or any(map(self._is_other, self.accounts.open_nodes))

    def caller(self, token: bytes | None, certified: str = "") -> Caller:
        """Return the caller with this token and certificate user.

        Only authenticated callers are cached, so all invalid credentials take the same time.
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
        """Update a caller's name and permissions from the current records."""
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
