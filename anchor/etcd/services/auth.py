"""Users and roles as ``etcdctl`` has them, on the same records as anchor's own.

A role's permission is a grant: of a key, or of a prefix. Any other range is refused, never widened.
The role ``root`` may do everything, whether anybody has made it or not. Rights bind wherever nodes
run with ``--secure``: they are not enabled here.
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
LOGINS_AT_ONCE = 2  # each takes a processor for 50 ms
_LEAST_KEY = b"\0"
_Permission = pb.Permission
_READS = {_Permission.READ, _Permission.READWRITE}
_WRITES = {_Permission.WRITE, _Permission.READWRITE}


class Registrar(Protocol):
    """Who changes the records: :class:`anchor.api.auth.user_admin.Registrar`."""

    @property
    def encrypts(self) -> bool:
        """Whether clients have to encrypt, on all nodes that are started as this one."""

    def newest(self) -> Accounts:
        """Give all there is, as of now; raises a NodeError."""

    def change_itself(self, work_out: Callable[[Accounts], dict[bytes, bytes]]) -> None:
        """Set the records that this gives, whoever asks; raises a NodeError."""

    def change_guarded(self, work_out: Callable[[Accounts], dict[bytes, bytes]]) -> bool:
        """Set the records that this gives; False if nobody could administer any more."""

    def refused_login(self, name: str) -> None:
        """Note that somebody did not know this user's password."""


class Users:
    """The calls of ``Auth``."""

    def __init__(self, member: Member, registrar: Registrar) -> None:
        self._member = member
        self._registrar = registrar
        self._turns = BoundedSemaphore(LOGINS_AT_ONCE)

    # ----------------------------------------------------------------- logging in

    def authenticate(self, request: pb.AuthenticateRequest) -> pb.AuthenticateResponse:
        """Give a token to who knows a password. One of the user's tokens will do for one."""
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
        """Say that everybody has to say who they are; and to who has, how things stand."""
        if current.get().rights is None:
            return pb.AuthStatusResponse(header=pb.ResponseHeader(), enabled=True)
        header = self._member.header()
        return pb.AuthStatusResponse(
            header=header, enabled=True, authRevision=self._newest().version + 1
        )

    def auth_enable(self, _request: pb.AuthEnableRequest) -> pb.AuthResponse:
        """Say that it is done."""
        return self._done()

    def auth_disable(self, _request: pb.AuthDisableRequest) -> pb.AuthResponse:
        """Refuse: nodes are told so when they start."""
        why = "rights bind while nodes run with --secure, unless with --secure-mode permissive"
        raise EtcdError(Code.FAILED_PRECONDITION, why)

    # ----------------------------------------------------------------- users

    def user_add(self, request: pb.AuthUserAddRequest) -> pb.AuthResponse:
        """Let there be one more."""
        _check_name(request.name, "user")
        has_password = bool(request.password) and not request.options.no_password
        kept = self._in_a_thread(kept_of, request.password) if has_password else ""

        def change(accounts: Accounts) -> dict[bytes, bytes]:
            if request.name in accounts.users:
                raise failed(Code.FAILED_PRECONDITION, "user name already exists")
            return _user(request.name, User(password=kept))

        return self._change(change)

    def user_get(self, request: pb.AuthUserGetRequest) -> pb.AuthUserGetResponse:
        """Say which roles one has."""
        user = _user_in(self._newest(), request.name)
        return pb.AuthUserGetResponse(header=self._member.header(), roles=user.roles)

    def user_list(self, _request: pb.AuthUserListRequest) -> pb.AuthUserListResponse:
        """Name all."""
        users = sorted(self._newest().users)
        return pb.AuthUserListResponse(header=self._member.header(), users=users)

    def user_delete(self, request: pb.AuthUserDeleteRequest) -> pb.AuthResponse:
        """Let one be known no more, nor its tokens."""

        def change(accounts: Accounts) -> dict[bytes, bytes]:
            _user_in(accounts, request.name)
            tokens = {token_name(hashed): b"" for hashed in accounts.tokens_of(request.name)}
            return {USER + request.name.encode(): b"", **tokens}

        return self._change(change)

    def user_change_password(self, request: pb.AuthUserChangePasswordRequest) -> pb.AuthResponse:
        """Give one another password: who has logged in with the old one has to do so again."""
        kept = self._in_a_thread(kept_of, request.password) if request.password else ""
        return self._change_user(request.name, lambda user: User(user.grants, user.roles, kept))

    def user_grant_role(self, request: pb.AuthUserGrantRoleRequest) -> pb.AuthResponse:
        """Give one a role too."""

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
        """Take a role back."""

        def without(user: User) -> User:
            if request.role not in user.roles:
                raise failed(Code.FAILED_PRECONDITION, "role is not granted to the user")
            left = tuple(role for role in user.roles if role != request.role)
            return User(user.grants, left, user.password)

        return self._change_user(request.name, without)

    # ----------------------------------------------------------------- roles

    def role_add(self, request: pb.AuthRoleAddRequest) -> pb.AuthResponse:
        """Let there be one more."""
        _check_name(request.name, "role")

        def change(accounts: Accounts) -> dict[bytes, bytes]:
            if request.name in accounts.roles:
                raise failed(Code.FAILED_PRECONDITION, "role name already exists")
            return _role(request.name, Rights(administers=request.name == ROOT))

        return self._change(change)

    def role_get(self, request: pb.AuthRoleGetRequest) -> pb.AuthRoleGetResponse:
        """Say what one may."""
        rights = _role_in(self._newest(), request.role)
        if rights.administers:
            rights = Rights((ALL_KEYS,), (ALL_KEYS,))
        spans = dict.fromkeys((*rights.reads, *rights.writes))
        permissions = [_permission_of(span, rights) for span in spans]
        return pb.AuthRoleGetResponse(header=self._member.header(), perm=permissions)

    def role_list(self, _request: pb.AuthRoleListRequest) -> pb.AuthRoleListResponse:
        """Name all."""
        roles = sorted(self._newest().roles)
        return pb.AuthRoleListResponse(header=self._member.header(), roles=roles)

    def role_delete(self, request: pb.AuthRoleDeleteRequest) -> pb.AuthResponse:
        """Take it from all who have it."""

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
        """Grant a key, or a prefix; what was granted of it before is replaced."""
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
        """Take a grant back, as it was given."""
        span = span_granted(request.key, request.range_end)

        def change(accounts: Accounts) -> dict[bytes, bytes]:
            rights = _role_in(accounts, request.role)
            if span not in {*rights.reads, *rights.writes}:
                raise failed(Code.FAILED_PRECONDITION, "permission is not granted to the role")
            return _role(request.role, _without(rights, span))

        return self._change(change)

    # ----------------------------------------------------------------- what they share

    def _newest(self) -> Accounts:
        try:
            return self._registrar.newest()
        except NodeError as error:
            raise refusal_of(error) from None

    def _with_key(self) -> Accounts:
        """Have a key to sign logins with: the first who logs in has no rights yet."""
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
        """Do what takes a processor for long, a few at a time."""
        if not self._turns.acquire(timeout=self._member.timeout_seconds):
            raise failed(Code.RESOURCE_EXHAUSTED, "too many requests")
        try:
            result: _T = get_hub().threadpool.apply(work, arguments)
            return result
        finally:
            self._turns.release()


def span_granted(key: bytes, range_end: bytes) -> Span:
    """Give the key or prefix that a permission is of; raises an EtcdError for any other range."""
    if not range_end:
        if not key:
            raise failed(Code.INVALID_ARGUMENT, "permission not given")
        return span_of_key(key)
    if range_end == ALL_BEHIND and key in {b"", _LEAST_KEY}:
        return ALL_KEYS
    if range_end != prefix_end(key) or range_end == ALL_BEHIND:
        why = "a permission is of a key or of a prefix here, not of any other range"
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
