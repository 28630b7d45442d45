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

from anchor.api.auth.permissions_json import described_rights
from anchor.api.http.revision_header import check_history
from anchor.fsm import SetAccess, Status, encode_command
from anchor.node.consistency import Consistency
from anchor.replica.errors import Forbidden, NodeError, RightsChanged, Unauthenticated
from anchor.security.access_policy import Need, current, meets
from anchor.security.permissions import Rights
from anchor.security.users import (
    ADMINISTRATOR,
    ENTERED,
    OPEN,
    ROLE,
    USER,
    Token,
    User,
    token_name,
)
from anchor.system import aligned_timers

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.auth.audit import Audit
    from anchor.api.store import Store
    from anchor.security.access_policy import Gate
    from anchor.security.users import Accounts

_log = logging.getLogger("anchor.api")

_NO_ADMINISTRATOR = (
    "this cluster has no administrator yet, so users cannot be added: create a token with "
    "anchor.pyz secure admin DIR, and start this node with --secure DIR"
)
LOOK_SECONDS = 2.0
_FAIR_LOOKS = 5
LOGIN_SECONDS = 86_400
"""A token from a password login is valid for at least this long, and at most twice as long."""


class Registrar:
    """Writes the access records on behalf of an authorized caller."""

    def __init__(self, store: Store, gate: Gate, timeout_seconds: float, audit: Audit) -> None:
        self._store = store
        self._audit = audit
        self._timeout = timeout_seconds
        self.gate = gate

    @property
    def encrypts(self) -> bool:
        """Whether this node, and any node with the same flags, requires clients to use TLS."""
        return not self.gate.policy.is_permissive

    def newest(self) -> Accounts:
        """Return the accounts after a linearizable read; raises NodeError."""
        self._store.read(b"", Consistency.LINEARIZABLE, self._timeout)
        return self.gate.accounts

    def change(self, work_out: Callable[[Accounts], dict[bytes, bytes]]) -> None:
        """Write the records that ``compute`` returns; b"" deletes a record. Raises NodeError.

        The caller is authorized against the same records that the change is computed from, because
        a concurrent change may have revoked its permission.
        """
        caller = current.get()

        def judged(accounts: Accounts) -> dict[bytes, bytes]:
            self.gate.renew(caller)
            if not meets(caller.rights, Need.ACCOUNTS, caller.name):
                refusal = Unauthenticated if caller.rights is None else Forbidden
                self._audit.refused(refusal.code, Need.ACCOUNTS.value)
                raise refusal("administrator permission was revoked; nothing was done")
            return work_out(accounts)

        self.change_itself(judged)

    def change_itself(self, work_out: Callable[[Accounts], dict[bytes, bytes]]) -> None:
        """Like ``change``, but on behalf of the node, without authorizing a caller."""
        check_history(self._store, self._timeout)
        while True:
            accounts = self.newest()
            changes = work_out(accounts)
            if not changes:
                return
            command = encode_command(SetAccess(accounts.version, tuple(changes.items())))
            try:
                result = self._store.write(command, None, self._timeout)
            except RightsChanged:
                continue
            if result.status is Status.DONE:
                return

    def change_guarded(self, work_out: Callable[[Accounts], dict[bytes, bytes]]) -> bool:
        """Apply and audit a change. Return False if it would remove the last administrator."""
        refused, said = False, ""

        def guarded(accounts: Accounts) -> dict[bytes, bytes]:
            nonlocal refused, said
            changes = work_out(accounts)
            refused = is_last_administrator(accounts, changes)
            said = _say(accounts, changes)
            return {} if refused else changes

        self.change(guarded)
        if said and not refused:
            self._audit.did(said)
        return not refused

    def refused_login(self, name: str) -> None:
        """Audit a login with a wrong password."""
        self._audit.refused("wrong_password", f"for the user {name}")


def _say(before: Accounts, changes: dict[bytes, bytes]) -> str:
    """Describe changes to users and roles. A changed password is shown only as "new"."""
    after = before.changed(changes)
    return "; ".join(
        _say_of(name, before, after) for name in changes if name.startswith((USER, ROLE))
    )


def _say_of(name: bytes, before: Accounts, after: Accounts) -> str:
    kind, _, called = name.decode().partition("/")
    if name not in after.records or not after.records[name]:
        return f"removed the {kind} {called}"
    if name.startswith(USER):
        user, known = after.users[called], before.users.get(called, User())
        password = "new" if user.password != known.password else ""
        facts = {**described_rights(user.grants), "roles": user.roles, "password": password}
    else:
        facts = described_rights(after.roles[called])
    did = "changed" if before.records.get(name) else "created"
    return (
        f"{did} the {kind} {called} {json.dumps({at: fact for at, fact in facts.items() if fact})}"
    )


def is_last_administrator(accounts: Accounts, changes: dict[bytes, bytes]) -> bool:
    """Return whether these changes would leave no administrator with a token."""
    return _can_administer(accounts) and not _can_administer(accounts.changed(changes))


def _can_administer(accounts: Accounts) -> bool:
    rights = {token.user: accounts.rights_of(token.user) for token in accounts.tokens.values()}
    return any(each is not None and each.administers for each in rights.values())


class Introduction:
    """Keeps the access records in step with this node's configuration and the member list.

    It records whether the node is permissive, drops that record for removed members, rotates the
    login keys and registers the administrator token. ``read_admin_hash`` returns the hash of that
    token from the node's directory, or b"". An operator may replace the file while the node runs.
    """

    def __init__(
        self, store: Store, registrar: Registrar, administrator: Callable[[], bytes]
    ) -> None:
        self._store = store
        self._read_admin_hash = administrator
        self._registrar = registrar
        self._policy = registrar.gate.policy
        self._was_open: bool | None = None  # None until the first poll
        self._looks_in_vain = 0

    def keep_up(self) -> None:
        """Poll forever."""
        while True:
            gevent.sleep(aligned_timers.until(LOOK_SECONDS))
            self.look()

    def look(self) -> None:
        """Write any missing records. After a NodeError, the next poll tries again."""
        gate = self._registrar.gate
        if self._store.leader_id is None:
            return
        if self._was_open is None:  # this may have been the last permissive node; then log below
            self._was_open = gate.accounts.open_nodes == {self._store.member_id}
            self._was_open &= not self._policy.is_permissive
        try:
            if self._changes(gate.accounts):
                self._registrar.change_itself(self._changes)
            self._ask_for_administrator()
        except NodeError:
            return  # retried by the next poll
        self._tell_people(sorted(gate.accounts.open_nodes))

    def _ask_for_administrator(self) -> None:
        """Warn once if there is still no administrator after several polls."""
        if _can_administer(self._registrar.gate.accounts):
            return
        if not _can_administer(self._registrar.newest()):
            self._looks_in_vain += 1
            if self._looks_in_vain == _FAIR_LOOKS:
                self._store.events.say("node", _NO_ADMINISTRATOR, logging.WARNING)

    def _tell_people(self, open_nodes: list[str]) -> None:
        """Log whether authorization is enforced, whenever that changes. Runs on every node."""
        if self._was_open is bool(open_nodes):
            return
        self._was_open = bool(open_nodes)
        if open_nodes:
            who = f"{', '.join(open_nodes)} {'runs' if len(open_nodes) == 1 else 'run'} permissive"
            message = f"clients without a token have full access on every node: {who}"
            self._store.events.say("node", message, logging.WARNING)
        else:
            self._store.events.say("node", "authorization is now enforced: no member is permissive")

    def meet(self, hashed: bytes) -> None:
        """Register the administrator token now if this is its hash; raises NodeError.

        Otherwise a client that uses a new token before the next poll would be denied.
        """
        if hashed not in self._registrar.gate.accounts.entered and hashed == self._hash():
            self._registrar.change_itself(self._changes)

    def _changes(self, accounts: Accounts) -> dict[bytes, bytes]:
        store, policy = self._store, self._policy
        members = member_ids(store)
        if store.member_id not in members:
            return {}
        changes = {OPEN + name.encode(): b"" for name in accounts.open_nodes - members}
        if policy.is_permissive is not (store.member_id in accounts.open_nodes):
            changes[OPEN + store.member_id.encode()] = b"{}" if policy.is_permissive else b""
        if accounts.logins.keys and time.time() > accounts.logins.since + LOGIN_SECONDS:
            changes |= accounts.with_login_key()
        hashed = self._hash()
        if hashed and hashed not in accounts.entered:
            changes |= _admin_records(accounts, hashed)
        return changes

    def _hash(self) -> bytes:
        try:
            return self._read_admin_hash()
        except Exception as error:  # noqa: BLE001 - the node continues with the existing records
            _log.debug("cannot read the administrator token's hash: %s", error)
            return b""


def _admin_records(accounts: Accounts, hashed: bytes) -> dict[bytes, bytes]:
    """Return the records that register the administrator token from a node's directory.

    Anyone who can write to that directory controls the machine and its data, so this is also how an
    operator recovers from losing the last token. A revoked token is never registered again.
    """
    changes = {
        ENTERED + hashed.hex().encode(): b"{}",
        token_name(hashed): Token(ADMINISTRATOR, int(time.time())).encode(),
    }
    rights = accounts.rights_of(ADMINISTRATOR)
    if rights is None or not rights.administers:
        changes[USER + ADMINISTRATOR.encode()] = User(Rights(administers=True)).encode()
    return changes


def member_ids(store: Store) -> frozenset[str]:
    """Return the ids of all members according to local state."""
    members = store.membership.members()["members"]
    assert isinstance(members, list)  # noqa: S101 - narrows the type
    return frozenset(str(member["id"]) for member in members)
