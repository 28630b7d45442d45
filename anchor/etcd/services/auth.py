"""etcd's Auth service, which uses the same user and role records as anchor's own API.

A permission covers one key or one prefix. Any other range is rejected, never widened. The role
``root`` has all permissions and need not be created first. Authorization is enabled by starting
nodes with ``--secure``, not by AuthEnable.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from gevent import get_hub
from gevent.lock import BoundedSemaphore

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.error_mapping import refusal_of
from anchor.etcd.errors import Code, EtcdError, failed
from anchor.fsm import ALL_BEHIND, prefix_end
from anchor.replica.errors import NodeError
from anchor.security.access_policy import current
from anchor.security.passwords import fits, kept_of, login_token
from anchor.security.permissions import (
    ALL_KEYS,
    Rights,
    is_single_key,
    span_of_key,
    span_of_prefix,
)
from anchor.security.users import (
    ROLE,
    USER,
    User,
    encode_role,
    hash_of_token,
    is_name,
    token_name,
)

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import TypeVar

    from anchor.etcd.context import Member
    from anchor.fsm import Span
    from anchor.security.users import Accounts

    _T = TypeVar("_T")

ROOT = "root"
LOGINS_AT_ONCE = 2  # hashing a password takes 50 ms of CPU
_LEAST_KEY = b"\0"
_Permission = pb.Permission
_READS = {_Permission.READ, _Permission.READWRITE}
_WRITES = {_Permission.WRITE, _Permission.READWRITE}


class Registrar(Protocol):
    """Reads and changes the auth records. :mod:`anchor.api.auth.user_admin` implements it."""

    @property
    def encrypts(self) -> bool:
        """Whether nodes with this node's settings require TLS from clients."""

    def newest(self) -> Accounts:
        """Return all accounts, with a linearizable read. Raises a NodeError."""

    def change_itself(self, work_out: Callable[[Accounts], dict[bytes, bytes]]) -> None:
        """Write the records that the function returns, without authorization.

        Raises a NodeError.
        """

    def change_guarded(self, work_out: Callable[[Accounts], dict[bytes, bytes]]) -> bool:
        """Write the records that the function returns. Return False if no admin would remain."""

    def refused_login(self, name: str) -> None:
        """Record a login with a wrong password."""


class Users:
    """The methods of the ``Auth`` service."""

    def __init__(self, member: Member, registrar: Registrar) -> None:
        self._member = member
        self._registrar = registrar
        self._turns = BoundedSemaphore(LOGINS_AT_ONCE)

    # --- Authentication ---

    def authenticate(self, request: pb.AuthenticateRequest) -> pb.AuthenticateResponse:
        """Exchange a password for a token.

        One of the user's API tokens also works as a password.
        """
        name, password = request.name, request.password
        if not name:
            raise failed(Code.INVALID_ARGUMENT, "user name is empty")
        accounts = self._newest()
        own = accounts.tokens.get(hash_of_token(password.encode()))
        if own is not None and own.user == name:
            return pb.AuthenticateResponse(header=self._member.header(), token=password)
        user = accounts.users.get(name, User())
        if not self._in_a_thread(fits, password, user.password):
            self._registrar.refused_login(name)
            raise failed(
                Code.INVALID_ARGUMENT, "authentication failed, invalid user ID or password"
            )
        if not accounts.logins.keys:
            accounts = self._with_key()
        token = login_token(name, user.password, accounts.logins.keys[0])
        return pb.AuthenticateResponse(header=self._member.header(), token=token.decode())

    def auth_status(self, _request: pb.AuthStatusRequest) -> pb.AuthStatusResponse:
        """Report that auth is enabled. Only authenticated callers get the header and revision."""
        if current.get().rights is None:
            return pb.AuthStatusResponse(header=pb.ResponseHeader(), enabled=True)
        header = self._member.header()
        return pb.AuthStatusResponse(
            header=header, enabled=True, authRevision=self._newest().version + 1
        )

    def auth_enable(self, _request: pb.AuthEnableRequest) -> pb.AuthResponse:
        """Succeed without a change, because auth is already enabled."""
        return self._done()

    def auth_disable(self, _request: pb.AuthDisableRequest) -> pb.AuthResponse:
        """Fail, because only the nodes' flags can disable auth."""
        why = "auth is enforced while nodes run with --secure, except with --secure-mode permissive"
        raise EtcdError(Code.FAILED_PRECONDITION, why)

    # --- Users ---

    def user_add(self, request: pb.AuthUserAddRequest) -> pb.AuthResponse:
        """Create a user."""
        _check_name(request.name, "user")
        has_password = bool(request.password) and not request.options.no_password
        kept = self._in_a_thread(kept_of, request.password) if has_password else ""

        def change(accounts: Accounts) -> dict[bytes, bytes]:
            if request.name in accounts.users:
                raise failed(Code.FAILED_PRECONDITION, "user name already exists")
            return _user(request.name, User(password=kept))

        return self._change(change)

    def user_get(self, request: pb.AuthUserGetRequest) -> pb.AuthUserGetResponse:
        """Return a user's roles."""
        user = _user_in(self._newest(), request.name)
        return pb.AuthUserGetResponse(header=self._member.header(), roles=user.roles)

    def user_list(self, _request: pb.AuthUserListRequest) -> pb.AuthUserListResponse:
        """Return the names of all users."""
        users = sorted(self._newest().users)
        return pb.AuthUserListResponse(header=self._member.header(), users=users)

    def user_delete(self, request: pb.AuthUserDeleteRequest) -> pb.AuthResponse:
        """Delete a user and the user's tokens."""

        def change(accounts: Accounts) -> dict[bytes, bytes]:
            _user_in(accounts, request.name)
            tokens = {token_name(hashed): b"" for hashed in accounts.tokens_of(request.name)}
            return {USER + request.name.encode(): b"", **tokens}

        return self._change(change)

    def user_change_password(self, request: pb.AuthUserChangePasswordRequest) -> pb.AuthResponse:
        """Change a user's password, which invalidates logins with the old one."""
        kept = self._in_a_thread(kept_of, request.password) if request.password else ""
        return self._change_user(request.name, lambda user: User(user.grants, user.roles, kept))

    def user_grant_role(self, request: pb.AuthUserGrantRoleRequest) -> pb.AuthResponse:
        """Grant a role to a user."""

        def change(accounts: Accounts) -> dict[bytes, bytes]:
            user = _user_in(accounts, request.user)
            made = {}
            if request.role == ROOT:
                made = {ROLE + ROOT.encode(): encode_role(Rights(administers=True))}
            else:
                _role_in(accounts, request.role)
            roles = tuple(sorted({*user.roles, request.role}))
            return {**_user(request.user, User(user.grants, roles, user.password)), **made}

        return self._change(change)

    def user_revoke_role(self, request: pb.AuthUserRevokeRoleRequest) -> pb.AuthResponse:
        """Revoke a role from a user."""

        def without(user: User) -> User:
            if request.role not in user.roles:
                raise failed(Code.FAILED_PRECONDITION, "role is not granted to the user")
            left = tuple(role for role in user.roles if role != request.role)
            return User(user.grants, left, user.password)

        return self._change_user(request.name, without)

    # --- Roles ---

    def role_add(self, request: pb.AuthRoleAddRequest) -> pb.AuthResponse:
        """Create a role."""
        _check_name(request.name, "role")

        def change(accounts: Accounts) -> dict[bytes, bytes]:
            if request.name in accounts.roles:
                raise failed(Code.FAILED_PRECONDITION, "role name already exists")
            return _role(request.name, Rights(administers=request.name == ROOT))

        return self._change(change)

    def role_get(self, request: pb.AuthRoleGetRequest) -> pb.AuthRoleGetResponse:
        """Return a role's permissions."""
        rights = _role_in(self._newest(), request.role)
        if rights.administers:
            rights = Rights((ALL_KEYS,), (ALL_KEYS,))
        spans = dict.fromkeys((*rights.reads, *rights.writes))
        permissions = [_permission_of(span, rights) for span in spans]
        return pb.AuthRoleGetResponse(header=self._member.header(), perm=permissions)

    def role_list(self, _request: pb.AuthRoleListRequest) -> pb.AuthRoleListResponse:
        """Return the names of all roles."""
        roles = sorted(self._newest().roles)
        return pb.AuthRoleListResponse(header=self._member.header(), roles=roles)

    def role_delete(self, request: pb.AuthRoleDeleteRequest) -> pb.AuthResponse:
        """Delete a role and revoke it from all users."""

        def change(accounts: Accounts) -> dict[bytes, bytes]:
            _role_in(accounts, request.role)
            changes = {ROLE + request.role.encode(): b""}
            for name, user in accounts.users.items():
                if request.role in user.roles:
                    left = tuple(role for role in user.roles if role != request.role)
                    changes |= _user(name, User(user.grants, left, user.password))
            return changes

        return self._change(change)

    def role_grant_permission(self, request: pb.AuthRoleGrantPermissionRequest) -> pb.AuthResponse:
        """Grant access to a key or prefix, replacing the role's earlier permission for it."""
        asked = request.perm
        span = span_granted(asked.key, asked.range_end)

        def change(accounts: Accounts) -> dict[bytes, bytes]:
            rights = _without(_role_in(accounts, request.name), span)
            reads = (*rights.reads, span) if asked.permType in _READS else rights.reads
            writes = (*rights.writes, span) if asked.permType in _WRITES else rights.writes
            return _role(request.name, Rights(reads, writes, rights.sees_state, rights.administers))

        return self._change(change)

    def role_revoke_permission(
        self, request: pb.AuthRoleRevokePermissionRequest
    ) -> pb.AuthResponse:
        """Revoke a permission. The range must be the one that was granted."""
        span = span_granted(request.key, request.range_end)

        def change(accounts: Accounts) -> dict[bytes, bytes]:
            rights = _role_in(accounts, request.role)
            if span not in {*rights.reads, *rights.writes}:
                raise failed(Code.FAILED_PRECONDITION, "permission is not granted to the role")
            return _role(request.role, _without(rights, span))

        return self._change(change)

    # --- Helpers ---

    def _newest(self) -> Accounts:
        try:
            return self._registrar.newest()
        except NodeError as error:
            raise refusal_of(error) from None

    def _with_key(self) -> Accounts:
        """Create the key that signs login tokens. The caller is not authenticated yet."""
        self._member.count_revisions()
        try:
            self._registrar.change_itself(_first_key)
            return self._registrar.newest()
        except NodeError as error:
            raise refusal_of(error) from None

    def _change_user(self, name: str, change: Callable[[User], User]) -> pb.AuthResponse:
        return self._change(lambda accounts: _user(name, change(_user_in(accounts, name))))

    def _change(self, work_out: Callable[[Accounts], dict[bytes, bytes]]) -> pb.AuthResponse:
        self._member.count_revisions()
        try:
            if not self._registrar.change_guarded(work_out):
                raise failed(Code.INVALID_ARGUMENT, "invalid auth management")
        except NodeError as error:
            raise refusal_of(error) from None
        return self._done()

    def _done(self) -> pb.AuthResponse:
        return pb.AuthResponse(header=self._member.header())

    def _in_a_thread(self, work: Callable[..., _T], *arguments: str) -> _T:
        """Run a password hash in the thread pool, with limited concurrency."""
        if not self._turns.acquire(timeout=self._member.timeout_seconds):
            raise failed(Code.RESOURCE_EXHAUSTED, "too many requests")
        try:
            result: _T = get_hub().threadpool.apply(work, arguments)
            return result
        finally:
            self._turns.release()


def span_granted(key: bytes, range_end: bytes) -> Span:
    """Return the key range of a permission. Raises an EtcdError unless it is a key or prefix."""
    if not range_end:
        if not key:
            raise failed(Code.INVALID_ARGUMENT, "permission not given")
        return span_of_key(key)
    if range_end == ALL_BEHIND and key in {b"", _LEAST_KEY}:
        return ALL_KEYS
    if range_end != prefix_end(key) or range_end == ALL_BEHIND:
        why = "a permission must cover one key or one prefix; other ranges are not supported"
        raise EtcdError(Code.INVALID_ARGUMENT, why)
    return span_of_prefix(key)


def _permission_of(span: Span, rights: Rights) -> pb.Permission:
    is_read, is_written = span in rights.reads, span in rights.writes
    kind = _Permission.READWRITE if is_read and is_written else _Permission.READ
    kind = kind if is_read else _Permission.WRITE
    if is_single_key(span):
        return pb.Permission(permType=kind, key=span[0])
    return pb.Permission(permType=kind, key=span[0] or _LEAST_KEY, range_end=span[1] or ALL_BEHIND)


def _without(rights: Rights, span: Span) -> Rights:
    reads, writes = (
        tuple(each for each in spans if each != span) for spans in (rights.reads, rights.writes)
    )
    return Rights(reads, writes, rights.sees_state, rights.administers)


def _first_key(accounts: Accounts) -> dict[bytes, bytes]:
    return {} if accounts.logins.keys else accounts.with_login_key()


def _user(name: str, user: User) -> dict[bytes, bytes]:
    return {USER + name.encode(): user.encode()}


def _role(name: str, rights: Rights) -> dict[bytes, bytes]:
    return {ROLE + name.encode(): encode_role(rights)}


def _user_in(accounts: Accounts, name: str) -> User:
    user = accounts.users.get(name)
    if user is None:
        raise failed(Code.FAILED_PRECONDITION, "user name not found")
    return user


def _role_in(accounts: Accounts, name: str) -> Rights:
    rights = accounts.roles.get(name)
    if rights is None:
        raise failed(Code.FAILED_PRECONDITION, "role name not found")
    return rights


def _check_name(name: str, kind: str) -> None:
    if not name:
        raise failed(Code.INVALID_ARGUMENT, f"{kind} name is empty")
    if not is_name(name):
        why = "a name has up to 64 letters, digits, and . _ @ -, a letter or digit first"
        raise EtcdError(Code.INVALID_ARGUMENT, why)
