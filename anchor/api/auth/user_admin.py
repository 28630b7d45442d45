"""Replicated changes to users, roles, tokens and permissions.

A change is computed from the latest access records and applied with compare-and-swap on their
version. After a conflict it is computed again, so that it never overwrites a concurrent change.
"""

from __future__ import annotations

import json
import logging
import time
from typing import TYPE_CHECKING

import gevent

from anchor.api.auth.permissions_json import describe_permissions
from anchor.api.http.revision_header import require_revisions
from anchor.fsm import SetAccess, Status, encode_command
from anchor.node.consistency import Consistency
from anchor.replica.errors import Forbidden, NodeError, PermissionsChanged, Unauthenticated
from anchor.security.access_policy import Requirement, current_caller, meets_requirement
from anchor.security.permissions import Permissions
from anchor.security.users import (
    ADMINISTRATOR,
    ENTERED,
    OPEN,
    ROLE,
    USER,
    Token,
    User,
    token_record_name,
)
from anchor.system import aligned_timers

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.auth.audit import AuditLog
    from anchor.api.store import Store
    from anchor.security.access_policy import AccessPolicy
    from anchor.security.users import Accounts

_log = logging.getLogger("anchor.api")

_NO_ADMINISTRATOR = (
    "this cluster has no administrator yet, so users cannot be added: create a token with "
    "anchor.pyz secure admin DIR, and start this node with --secure DIR"
)
POLL_SECONDS = 2.0
_POLLS_BEFORE_WARNING = 5
LOGIN_SECONDS = 86_400
"""A token from a password login is valid for at least this long, and at most twice as long."""


class UserAdmin:
    """Writes the access records on behalf of an authorized caller."""

    def __init__(
        self, store: Store, access: AccessPolicy, timeout_seconds: float, audit: AuditLog
    ) -> None:
        self._store = store
        self._audit = audit
        self._timeout = timeout_seconds
        self.access = access

    @property
    def requires_tls(self) -> bool:
        """Whether this node, and any node with the same flags, requires clients to use TLS."""
        return not self.access.policy.is_permissive

    def latest_accounts(self) -> Accounts:
        """Return the accounts after a linearizable read; raises NodeError."""
        self._store.read(b"", Consistency.LINEARIZABLE, self._timeout)
        return self.access.accounts

    def change(self, compute: Callable[[Accounts], dict[bytes, bytes]]) -> None:
        """Write the records that ``compute`` returns; b"" deletes a record. Raises NodeError.

        The caller is authorized against the same records that the change is computed from, because
        a concurrent change may have revoked its permission.
        """
        caller = current_caller.get()

        def authorized_change(accounts: Accounts) -> dict[bytes, bytes]:
            self.access.refresh(caller)
            if not meets_requirement(caller.permissions, Requirement.ACCOUNTS, caller.name):
                error_type = Unauthenticated if caller.permissions is None else Forbidden
                self._audit.record_denial(error_type.code, Requirement.ACCOUNTS.value)
                raise error_type("administrator permission was revoked; nothing was done")
            return compute(accounts)

        self.change_as_node(authorized_change)

    def change_as_node(self, compute: Callable[[Accounts], dict[bytes, bytes]]) -> None:
        """Like ``change``, but on behalf of the node, without authorizing a caller."""
        require_revisions(self._store, self._timeout)
        while True:
            accounts = self.latest_accounts()
            changes = compute(accounts)
            if not changes:
                return
            command = encode_command(SetAccess(accounts.version, tuple(changes.items())))
            try:
                result = self._store.write(command, None, self._timeout)
            except PermissionsChanged:
                continue
            if result.status is Status.DONE:
                return

    def change_keeping_admin(self, compute: Callable[[Accounts], dict[bytes, bytes]]) -> bool:
        """Apply and audit a change. Return False if it would remove the last administrator."""
        rejected, description = False, ""

        def checked_change(accounts: Accounts) -> dict[bytes, bytes]:
            nonlocal rejected, description
            changes = compute(accounts)
            rejected = removes_last_admin(accounts, changes)
            description = _describe_changes(accounts, changes)
            return {} if rejected else changes

        self.change(checked_change)
        if description and not rejected:
            self._audit.record_action(description)
        return not rejected

    def audit_failed_login(self, name: str) -> None:
        """Audit a login with a wrong password."""
        self._audit.record_denial("wrong_password", f"for the user {name}")


def _describe_changes(before: Accounts, changes: dict[bytes, bytes]) -> str:
    """Describe changes to users and roles. A changed password is shown only as "new"."""
    after = before.changed(changes)
    return "; ".join(
        _describe_change(name, before, after) for name in changes if name.startswith((USER, ROLE))
    )


def _describe_change(name: bytes, before: Accounts, after: Accounts) -> str:
    kind, _, subject = name.decode().partition("/")
    if name not in after.records or not after.records[name]:
        return f"removed the {kind} {subject}"
    if name.startswith(USER):
        user, previous = after.users[subject], before.users.get(subject, User())
        password = "new" if user.password != previous.password else ""
        fields = {**describe_permissions(user.grants), "roles": user.roles, "password": password}
    else:
        fields = describe_permissions(after.roles[subject])
    action = "changed" if before.records.get(name) else "created"
    details = json.dumps({field: value for field, value in fields.items() if value})
    return f"{action} the {kind} {subject} {details}"


def removes_last_admin(accounts: Accounts, changes: dict[bytes, bytes]) -> bool:
    """Return whether these changes would leave no administrator with a token."""
    return _has_admin(accounts) and not _has_admin(accounts.changed(changes))


def _has_admin(accounts: Accounts) -> bool:
    permissions = {
        token.user: accounts.permissions_of(token.user) for token in accounts.tokens.values()
    }
    return any(granted is not None and granted.administers for granted in permissions.values())


class AccessReconciler:
    """Keeps the access records in step with this node's configuration and the member list.

    It records whether the node is permissive, drops that record for removed members, rotates the
    login keys and registers the administrator token. ``read_admin_hash`` returns the hash of that
    token from the node's directory, or b"". An operator may replace the file while the node runs.
    """

    def __init__(
        self, store: Store, user_admin: UserAdmin, read_admin_hash: Callable[[], bytes]
    ) -> None:
        self._store = store
        self._read_admin_hash = read_admin_hash
        self._user_admin = user_admin
        self._policy = user_admin.access.policy
        self._was_permissive: bool | None = None  # None until the first poll
        self._polls_without_admin = 0

    def run(self) -> None:
        """Poll forever."""
        while True:
            gevent.sleep(aligned_timers.until(POLL_SECONDS))
            self.poll()

    def poll(self) -> None:
        """Write any missing records. After a NodeError, the next poll tries again."""
        access = self._user_admin.access
        if self._store.leader_id is None:
            return
        if self._was_permissive is None:  # if this was the last permissive node, log it below
            self._was_permissive = access.accounts.permissive_nodes == {self._store.member_id}
            self._was_permissive &= not self._policy.is_permissive
        try:
            if self._missing_records(access.accounts):
                self._user_admin.change_as_node(self._missing_records)
            self._warn_if_no_admin()
        except NodeError:
            return  # retried by the next poll
        self._log_enforcement(sorted(access.accounts.permissive_nodes))

    def _warn_if_no_admin(self) -> None:
        """Warn once if there is still no administrator after several polls."""
        if _has_admin(self._user_admin.access.accounts):
            return
        if not _has_admin(self._user_admin.latest_accounts()):
            self._polls_without_admin += 1
            if self._polls_without_admin == _POLLS_BEFORE_WARNING:
                self._store.events.emit("node", _NO_ADMINISTRATOR, logging.WARNING)

    def _log_enforcement(self, permissive_nodes: list[str]) -> None:
        """Log whether authorization is enforced, whenever that changes. Runs on every node."""
        if self._was_permissive is bool(permissive_nodes):
            return
        self._was_permissive = bool(permissive_nodes)
        if permissive_nodes:
            verb = "runs" if len(permissive_nodes) == 1 else "run"
            nodes = f"{', '.join(permissive_nodes)} {verb} permissive"
            message = f"clients without a token have full access on every node: {nodes}"
            self._store.events.emit("node", message, logging.WARNING)
        else:
            self._store.events.emit(
                "node", "authorization is now enforced: no member is permissive"
            )

    def register_if_admin(self, token_hash: bytes) -> None:
        """Register the administrator token now if this is its hash; raises NodeError.

        Otherwise a client that uses a new token before the next poll would be denied.
        """
        if (
            token_hash not in self._user_admin.access.accounts.registered_admin_hashes
            and token_hash == self._admin_hash()
        ):
            self._user_admin.change_as_node(self._missing_records)

    def _missing_records(self, accounts: Accounts) -> dict[bytes, bytes]:
        store, policy = self._store, self._policy
        members = member_ids(store)
        if store.member_id not in members:
            return {}
        changes = {OPEN + name.encode(): b"" for name in accounts.permissive_nodes - members}
        if policy.is_permissive is not (store.member_id in accounts.permissive_nodes):
            changes[OPEN + store.member_id.encode()] = b"{}" if policy.is_permissive else b""
        if accounts.logins.keys and time.time() > accounts.logins.since + LOGIN_SECONDS:
            changes |= accounts.with_login_key()
        token_hash = self._admin_hash()
        if token_hash and token_hash not in accounts.registered_admin_hashes:
            changes |= _admin_records(accounts, token_hash)
        return changes

    def _admin_hash(self) -> bytes:
        try:
            return self._read_admin_hash()
        except Exception as error:  # noqa: BLE001 - the node continues with the existing records
            _log.debug("cannot read the administrator token's hash: %s", error)
            return b""


def _admin_records(accounts: Accounts, token_hash: bytes) -> dict[bytes, bytes]:
    """Return the records that register the administrator token from a node's directory.

    Anyone who can write to that directory controls the machine and its data, so this is also how an
    operator recovers from losing the last token. A revoked token is never registered again.
    """
    changes = {
        ENTERED + token_hash.hex().encode(): b"{}",
        token_record_name(token_hash): Token(ADMINISTRATOR, int(time.time())).encode(),
    }
    permissions = accounts.permissions_of(ADMINISTRATOR)
    if permissions is None or not permissions.administers:
        changes[USER + ADMINISTRATOR.encode()] = User(Permissions(administers=True)).encode()
    return changes


def member_ids(store: Store) -> frozenset[str]:
    """Return the ids of all members according to local state."""
    members = store.membership.members()["members"]
    assert isinstance(members, list)  # noqa: S101 - narrows the type
    return frozenset(str(member["id"]) for member in members)
