"""Identifies callers and defines what a route or an etcd call can require of them.

A caller is identified by its token, or else by the user in its certificate, or else is anonymous.
The token is a stored one, a login, or the JWT of an issuer (:mod:`anchor.security.issuers`).

A caller's permissions are looked up again whenever the access records change, so a revocation
applies to the next request and to requests that are waiting. The expiry of a login is no
revocation: it denies new requests, while open streams and waiting requests keep their user.

:mod:`anchor.api.routes` declares the requirement of each route, and :data:`CALL_REQUIREMENTS` that
of each etcd call. Anything without a requirement is denied.
"""

from __future__ import annotations

import shlex
import time
from contextvars import ContextVar
from dataclasses import dataclass
from enum import Enum
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, Protocol
from weakref import WeakSet

from anchor.conventions.bounded_cache import BoundedCache
from anchor.conventions.points import format_time
from anchor.security.issuers import Claims, Rejection, is_jwt
from anchor.security.permissions import ALL_PERMISSIONS, Permissions, combine_permissions
from anchor.security.token_usage import TokenUsage
from anchor.security.users import Accounts, hash_token, token_id

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.security.identities import CertificateUser

# Thousands of pods each have their own JWT, and verifying one again takes 0.3 ms.
_MAX_CACHED_BYTES = 16 << 20
_CALLER_BYTES = 1500  # without its token and the cache's entry
_MAX_SHOWN_GROUPS = 5


class Policy(NamedTuple):
    """A node's security settings. A permissive node also accepts clients without credentials.

    A node that is not secure ignores credentials until ``auth enable``.
    """

    is_permissive: bool = False
    is_secure: bool = True


class AccessRecords(Protocol):
    """The replicated records of users, roles and tokens in the state machine."""

    @property
    def access_version(self) -> int:
        """The number of changes to the records so far."""

    def access(self) -> Mapping[bytes, bytes]:
        """Return all records by name."""


class Requirement(Enum):
    """What a route requires of its caller. The values appear in error messages."""

    NONE = "nothing"  # health probes have no token
    AUTHENTICATED = "a known user"
    STATE = "permission to see the state"
    COMPACTION = "permission to compact the history"
    ADMINISTRATION = "permission to administer"
    ACCOUNTS = "permission to manage users"  # and a user name, even in permissive mode
    CALL = "the requirement of the etcd call"


AUDITED_REQUIREMENTS = frozenset({Requirement.COMPACTION, Requirement.ADMINISTRATION})
"""Every request with one of these requirements is recorded in the audit log."""

CALL_REQUIREMENTS: Mapping[str, Requirement] = {
    "range": Requirement.AUTHENTICATED,
    "range_stream": Requirement.AUTHENTICATED,
    "put": Requirement.AUTHENTICATED,
    "delete_range": Requirement.AUTHENTICATED,
    "txn": Requirement.AUTHENTICATED,
    "compact": Requirement.COMPACTION,
    "watch": Requirement.AUTHENTICATED,
    "lease_grant": Requirement.AUTHENTICATED,
    "lease_revoke": Requirement.AUTHENTICATED,
    "lease_keep_alive": Requirement.AUTHENTICATED,
    "lease_time_to_live": Requirement.AUTHENTICATED,
    "lease_leases": Requirement.AUTHENTICATED,
    # Clients use these two for discovery.
    "member_list": Requirement.AUTHENTICATED,
    "status": Requirement.AUTHENTICATED,
    "alarm": Requirement.AUTHENTICATED,  # part of ``etcdctl endpoint health``; changes need more
    "member_add": Requirement.ADMINISTRATION,
    "member_remove": Requirement.ADMINISTRATION,
    "member_update": Requirement.ADMINISTRATION,
    "member_promote": Requirement.ADMINISTRATION,
    "defragment": Requirement.ADMINISTRATION,
    "hash": Requirement.ADMINISTRATION,
    "hash_kv": Requirement.ADMINISTRATION,
    "snapshot": Requirement.ADMINISTRATION,
    "move_leader": Requirement.ADMINISTRATION,
    "lock": Requirement.AUTHENTICATED,
    "unlock": Requirement.AUTHENTICATED,
    "campaign": Requirement.AUTHENTICATED,
    "proclaim": Requirement.AUTHENTICATED,
    "leader": Requirement.AUTHENTICATED,
    "observe": Requirement.AUTHENTICATED,
    "resign": Requirement.AUTHENTICATED,
    # Health probes have no token.
    "health_check": Requirement.NONE,
    "health_watch": Requirement.NONE,
    # Clients use these to log in.
    "authenticate": Requirement.NONE,
    "auth_status": Requirement.NONE,
    # Only an administrator may read others than its own.
    "user_get": Requirement.AUTHENTICATED,
    "role_get": Requirement.AUTHENTICATED,
    **dict.fromkeys(
        (
            "auth_enable",
            "auth_disable",
            "user_add",
            "user_list",
            "user_delete",
            "user_change_password",
            "user_grant_role",
            "user_revoke_role",
            "role_add",
            "role_list",
            "role_delete",
            "role_grant_permission",
            "role_revoke_permission",
        ),
        Requirement.ACCOUNTS,
    ),
}
"""Requirements of etcd calls, by the method names of :class:`anchor.etcd.methods.Service`."""


def meets_requirement(permissions: Permissions | None, requirement: Requirement, name: str) -> bool:
    """Return whether a user with this name and these permissions meets a requirement."""
    if requirement is Requirement.NONE:
        return True
    if permissions is None:
        return False
    if requirement is Requirement.STATE:
        return permissions.sees_state
    if requirement is Requirement.COMPACTION:
        return permissions.compacts
    if requirement is Requirement.ACCOUNTS:
        return permissions.administers and bool(name)
    return requirement is Requirement.AUTHENTICATED or permissions.administers


@dataclass(slots=True, weakref_slot=True, eq=False, repr=False)  # A repr would show the token.
class Caller:
    """A client's identity, and its permissions as of one ``version`` of the access records.

    ``permissions`` is None if the client is not authenticated. ``reads`` and ``writes`` are
    prefixes that it may read and write. They serve as a fast check; ``permissions`` may allow
    further keys.

    ``login`` has the user and the ``Accounts.login_basis`` of a login token that was once valid.
    After that token ``has_expired``, the caller serves only the requests that already have it.
    So does a caller whose credentials were revoked, and ``revocation`` tells those requests why.

    A JWT has ``claims`` if it is verified, and a ``rejection`` if it grants no access.

    Only a valid stored token has ``usage``, in which each request must record itself.
    """

    token: bytes | None = None
    token_hash: bytes = b""
    cert_user: CertificateUser | None = None
    name: str = ""
    login: tuple[str, tuple[str, bytes] | None] | None = None
    claims: Claims | None = None
    rejection: Rejection | None = None
    revocation: str = ""
    expires: int = 0  # in seconds since 1970; only for ``AccessPolicy.expiring_callers``
    has_expired: bool = False
    identity: bytes = b""  # see ``Accounts.identity_of``
    version: int = -1
    permissions: Permissions | None = None
    grants: list[Permissions] | None = None  # from which ``set_grants`` has combined them
    reads: tuple[bytes, ...] = ()
    writes: tuple[bytes, ...] = ()
    usage: TokenUsage | None = None

    @property
    def users(self) -> tuple[str, ...]:
        """The names of the users whose permissions the caller has, as far as they exist."""
        return (self.name, *self.claims.groups) if self.claims else (self.name,)

    def set_permissions(self, permissions: Permissions | None) -> None:
        """Set the permissions and the prefixes derived from them."""
        self.permissions, self.grants = permissions, None
        self.reads, self.writes = ((), ()) if permissions is None else permissions.prefixes()

    def set_grants(self, grants: list[Permissions]) -> None:
        """Set the permissions to the union of these, or to None if there are none.

        Each change of the access records refreshes all watching callers at once, and few differ.
        """
        if grants != self.grants:
            self.set_permissions(combine_permissions(grants) if grants else None)
            self.grants = grants

    def record_use(self, address: str) -> None:
        """Record a use of the token. The hot paths inline this, which saves a call."""
        if self.usage:
            self.usage.record(address)

    def open_stream(self, address: str) -> Callable[[], None]:
        """Count a watch or another long request for the token; return the function that ends it."""
        if not self.usage:
            return lambda: None
        self.usage.streams[address] += 1
        return partial(self.usage.release, address)


NO_CALLER = Caller()
"""The caller where none has been set. It has no permissions, even in permissive mode."""

current_caller: ContextVar[Caller] = ContextVar("caller", default=NO_CALLER)
"""The caller on this greenlet. A greenlet spawned for a caller must be given its context."""


class AccessPolicy:
    """Resolves credentials to callers, using this node's copy of the access records."""

    def __init__(self, records: AccessRecords, policy: Policy) -> None:
        self.records = records
        self.policy = policy
        self._accounts = Accounts(-1)
        self.open_version = -1  # the last version of the records that left this node open
        self._callers: BoundedCache[tuple[bytes | None, CertificateUser | None], Caller] = (
            BoundedCache(_MAX_CACHED_BYTES)
        )
        # Called with an issuer's name if a JWT has a key that it lacks. It may wait for new keys.
        self.on_unknown_key: Callable[[str], None] = lambda _issuer: None
        # Called with the hash of an unknown token, which may be a new administrator token.
        self.on_unknown_token: Callable[[bytes], None] = lambda _token_hash: None
        # The callers whose tokens will expire. An expiry does not change the records' version.
        self.expiring_callers: WeakSet[Caller] = WeakSet()
        self.token_usage: dict[bytes, TokenUsage] = {}  # by hash, for stored tokens only

    @property
    def accounts(self) -> Accounts:
        """The decoded access records, reloaded if they have changed."""
        version = self.records.access_version
        if self._accounts.version != version:
            self._accounts = self._accounts.updated(version, self.records.access())
            for token_hash in self.token_usage.keys() - self._accounts.tokens.keys():
                del self.token_usage[token_hash]
        return self._accounts

    @property
    def is_open(self) -> bool:
        """Whether every client may do everything: without ``--secure``, until ``auth enable``."""
        if self.open_version == self.records.access_version:
            return True
        if self.policy.is_secure or self.accounts.is_auth_enabled:
            return False
        self.open_version = self.records.access_version
        return True

    @property
    def admits_anonymous(self) -> bool:
        """Whether anonymous clients have full access here, whatever the other members' modes."""
        is_strict = self.policy.is_secure and not self.policy.is_permissive
        return not is_strict and not self.accounts.is_auth_enabled

    def caller(self, token: bytes | None, cert_user: CertificateUser | None = None) -> Caller:
        """Return the caller with this token and certificate user.

        Only authenticated callers are cached, so all invalid credentials take the same time.
        """
        credentials = token, cert_user
        caller = self._callers.get(credentials)
        if caller and caller.version == self.records.access_version and not caller.has_expired:
            return caller
        token_hash = hash_token(token or b"")
        claims = caller.claims if caller else None
        caller = Caller(token, b"" if token is None else token_hash, cert_user, claims=claims)
        self.refresh(caller)
        if caller.permissions is None:
            self._callers.pop(credentials, None)
        elif credentials in self._callers:
            self._callers[credentials] = caller
        else:  # Its claims take about as much as a JWT.
            self._callers.add(credentials, caller, _CALLER_BYTES + 2 * len(token or b""))
        return caller

    def refresh_with_new_keys(self, caller: Caller) -> None:
        """If a caller's JWT has an unknown key, wait for its issuer's current keys, and refresh."""
        if caller.rejection and caller.rejection.outdated_issuers:
            for issuer in caller.rejection.outdated_issuers:
                self.on_unknown_key(issuer)
            self.refresh(caller)

    def refresh(self, caller: Caller) -> None:
        """Update a caller's name and permissions from the current records."""
        if caller is NO_CALLER:
            return
        accounts = self.accounts
        caller.version = accounts.version
        caller.usage = self._usage_of(caller.token_hash)  # also while open: a watch outlasts that
        if self.is_open:
            caller.name, caller.identity = "", b""
            caller.set_permissions(ALL_PERMISSIONS)
            return
        known_as = "" if caller.permissions is None else caller.name
        if caller.claims or (accounts.issuers and is_jwt(caller.token or b"")):
            self._refresh_from_jwt(caller, accounts, was_known=bool(known_as))
            return
        basis = caller.login[1] if caller.login else None
        if caller.token_hash:
            token = accounts.tokens.get(caller.token_hash)
            if token is None:
                caller.name = _login_user(caller, accounts)
            else:
                caller.name = accounts.token_user(caller.token_hash)
                if caller.name and token.expires:
                    caller.expires = token.expires
                    self.expiring_callers.add(caller)
        elif caller.cert_user:
            caller.name = caller.cert_user.name
            if revocation := _certificate_revocation(caller.cert_user, accounts):
                caller.has_expired, caller.revocation = True, revocation
                caller.set_permissions(None)
                return
        else:
            caller.name = ""
            caller.set_permissions(ALL_PERMISSIONS if self.admits_anonymous else None)
            return
        caller.identity = accounts.identity_of(caller.name)
        caller.set_grants(accounts.grants_of(caller.name))
        if known_as and caller.permissions is None:
            caller.has_expired = True
            caller.revocation = _revocation(known_as, basis, caller, accounts)

    def _usage_of(self, token_hash: bytes) -> TokenUsage | None:
        if not self.accounts.token_user(token_hash):
            return None
        return self.token_usage.setdefault(token_hash, TokenUsage())

    def _refresh_from_jwt(self, caller: Caller, accounts: Accounts, *, was_known: bool) -> None:
        result: Claims | Rejection
        if caller.claims and accounts.still_trusts(caller.claims):
            result = caller.claims
        else:
            from anchor.security.jwts import verify  # noqa: PLC0415 - only with an issuer

            result = verify(caller.token or b"", accounts)
        grants, revocation = [], ""
        if isinstance(result, Rejection):
            caller.name, caller.claims, caller.rejection = "", None, result
        else:
            caller.name, caller.claims, caller.rejection = result.user, result, None
            caller.identity, caller.expires = accounts.identity_of_claims(result), result.expires
            if revocation := _jwt_revocation(result, accounts):
                caller.rejection = Rejection(revocation)
            elif grants := accounts.grants_of(*caller.users):
                self.expiring_callers.add(caller)
            else:
                caller.rejection = Rejection(_missing_users(result))
        caller.set_grants(grants)
        if caller.rejection and (was_known or revocation):
            caller.has_expired, caller.revocation = True, caller.rejection.reason


def _jwt_revocation(claims: Claims, accounts: Accounts) -> str:
    """Return why a verified token is expired, blocked or revoked, or ""."""
    if claims.expires <= time.time():
        return (
            f"the token of {claims.user} expired at {_format_time(claims.expires)}; get a new one"
        )
    removed_ms = accounts.removed_ms(claims.user)
    if accounts.is_blocked(claims.user):
        return (
            f"the user {claims.user} was removed at {_format_time(removed_ms // 1000)}, and is "
            f"blocked until an administrator runs: anchor.pyz user unblock "
            f"{shlex.quote(claims.user)}"
        )
    if removed_ms and claims.issued * 1000 < removed_ms:
        return (
            f"the user {claims.user} was removed at {_format_time(removed_ms // 1000)}, which "
            f"revoked this token from {_format_time(claims.issued)}"
        )
    return ""


def _missing_users(claims: Claims) -> str:
    groups = ", ".join(claims.groups[:_MAX_SHOWN_GROUPS])
    groups += ", …" if len(claims.groups) > _MAX_SHOWN_GROUPS else ""
    no_groups = f"and the token has no groups in the claim '{claims.issuer.groups_claim}'"
    others = f"nor one for its groups ({groups})" if groups else no_groups
    return (
        f"the token is valid, but there is no user {claims.user}, {others}; an administrator can "
        f"run: anchor.pyz user grant {shlex.quote(claims.user)} --read PREFIX"
    )


def _format_time(seconds: int) -> str:
    return format_time(max(seconds, 0), "seconds")


def _certificate_revocation(user: CertificateUser, accounts: Accounts) -> str:
    """Return why a certificate is revoked, or "" if its user was not removed after its issue."""
    removed_ms = accounts.removed_ms(user.name)
    if not removed_ms or user.issued_ms >= removed_ms:
        return ""
    removed, issued = _format_time(removed_ms // 1000), _format_time(user.issued_ms // 1000)
    return (
        f"the user {user.name} was removed at {removed}, which revoked this certificate from "
        f"{issued}; use a certificate from after the removal"
    )


def _revocation(
    name: str, login_basis: tuple[str, bytes] | None, caller: Caller, accounts: Accounts
) -> str:
    """Return why credentials that were valid for this user no longer are."""
    if name not in accounts.users:
        return f"the user {name} was removed"
    if login_basis is None:
        cause = "has expired" if caller.token_hash in accounts.tokens else "was revoked"
        return f"the token {token_id(caller.token_hash)} {cause}"
    if accounts.has_logged_out(name, caller.token or b""):
        return f"the user {name} has logged out; log in again"
    password_hash, _ = login_basis
    if password_hash != accounts.users[name].password:
        return f"the password of the user {name} was changed; log in with the new one"
    return "authentication was enabled or disabled; log in again"


def _login_user(caller: Caller, accounts: Accounts) -> str:
    """Return the user of a login that is valid, or has only expired since it was; else ""."""
    if name := accounts.login_user(caller.token or b""):
        caller.login = name, accounts.login_basis(name)
    elif caller.login is not None:
        caller.has_expired = True
        name, basis = caller.login
        if accounts.login_basis(name) != basis or accounts.has_logged_out(
            name, caller.token or b""
        ):
            caller.login = None
    return "" if caller.login is None else caller.login[0]
