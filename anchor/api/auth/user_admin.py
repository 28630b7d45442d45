"""Changes users, tokens and rights, one change after the other for the whole cluster.

A change is worked out from the newest records. If somebody else was first, it is worked out anew:
so nobody undoes what he has not seen.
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
    "nobody may administer this cluster yet, or let others in: make a token with anchor.pyz secure "
    "admin DIR, and start this node with --secure DIR"
)
LOOK_SECONDS = 2.0
_FAIR_LOOKS = 5
LOGIN_SECONDS = 86_400
"""Who has logged in with a password is known for so long at least, and twice as long at most."""


class Registrar:
    """Writes the access records, on behalf of whoever was let in."""

    def __init__(self, store: Store, gate: Gate, timeout_seconds: float, audit: Audit) -> None:
        self._store = store
        self._audit = audit
        self._timeout = timeout_seconds
        self.gate = gate

    @property
    def encrypts(self) -> bool:
        """Whether clients have to encrypt, on all nodes that are started as this one."""
        return not self.gate.policy.is_permissive

    def newest(self) -> Accounts:
        """Give all there is, as of now; raises a NodeError."""
        self._store.read(b"", Consistency.LINEARIZABLE, self._timeout)
        return self.gate.accounts

    def change(self, work_out: Callable[[Accounts], dict[bytes, bytes]]) -> None:
        """Set the records that this gives; b"" removes one. Raises a NodeError.

        Who asks is judged by the records that the change is worked out from: somebody may have been
        first who took the right to it back.
        """
        caller = current.get()

        def judged(accounts: Accounts) -> dict[bytes, bytes]:
            self.gate.renew(caller)
            if not meets(caller.rights, Need.ACCOUNTS, caller.name):
                refusal = Unauthenticated if caller.rights is None else Forbidden
                self._audit.refused(refusal.code, Need.ACCOUNTS.value)
                raise refusal("the right to administer was taken back; nothing was done")
            return work_out(accounts)

        self.change_itself(judged)

    def change_itself(self, work_out: Callable[[Accounts], dict[bytes, bytes]]) -> None:
        """Do the same for the node itself, whoever asks."""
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
        """Do the same, and say so, unless nobody could administer any more then: False."""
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
        """Note that somebody did not know this user's password."""
        self._audit.refused("wrong_password", f"for the user {name}")


def _say(before: Accounts, changes: dict[bytes, bytes]) -> str:
    """Say what becomes of users and roles. Passwords are not told, only that there is a new one."""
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
    did = "changed" if before.records.get(name) else "made"
    return (
        f"{did} the {kind} {called} {json.dumps({at: fact for at, fact in facts.items() if fact})}"
    )


def is_last_administrator(accounts: Accounts, changes: dict[bytes, bytes]) -> bool:
    """Whether nobody could make another change after these: no administrator has a token then."""
    return _can_administer(accounts) and not _can_administer(accounts.changed(changes))


def _can_administer(accounts: Accounts) -> bool:
    rights = {token.user: accounts.rights_of(token.user) for token in accounts.tokens.values()}
    return any(each is not None and each.administers for each in rights.values())


class Introduction:
    """What a node says of itself in the access records, and sees that they are about members.

    ``administrator`` gives the hash of the administrator's token in the node's folder, b"" if there
    is none: whoever has the machine can put a new one there, while the node runs.
    """

    def __init__(
        self, store: Store, registrar: Registrar, administrator: Callable[[], bytes]
    ) -> None:
        self._store = store
        self._administrator = administrator
        self._registrar = registrar
        self._policy = registrar.gate.policy
        self._was_open: bool | None = None  # None: nothing is known of it yet
        self._looks_in_vain = 0  # for somebody who may administer

    def keep_up(self) -> None:
        """Say it once this node is a member, and whenever it is not said any more; for ever."""
        while True:
            gevent.sleep(aligned_timers.until(LOOK_SECONDS))
            self.look()

    def look(self) -> None:
        """Say what is not said; nothing happens if that cannot be done now."""
        gate = self._registrar.gate
        if self._store.leader_id is None:
            return
        if self._was_open is None:  # it may be the last that was, and say so below
            self._was_open = gate.accounts.open_nodes == {self._store.member_id}
            self._was_open &= not self._policy.is_permissive
        try:
            if self._changes(gate.accounts):
                self._registrar.change_itself(self._changes)
            self._ask_for_administrator()
        except NodeError:
            return  # next time
        self._tell_people(sorted(gate.accounts.open_nodes))

    def _ask_for_administrator(self) -> None:
        """Say so once if there is none, and no other node has entered one in a fair time."""
        if _can_administer(self._registrar.gate.accounts):
            return
        if not _can_administer(self._registrar.newest()):
            self._looks_in_vain += 1
            if self._looks_in_vain == _FAIR_LOOKS:
                self._store.events.say("node", _NO_ADMINISTRATOR, logging.WARNING)

    def _tell_people(self, open_nodes: list[str]) -> None:
        """Say whether rights bind, on each node, whenever that has changed."""
        if self._was_open is bool(open_nodes):
            return
        self._was_open = bool(open_nodes)
        if open_nodes:
            who = f"{', '.join(open_nodes)} {'runs' if len(open_nodes) == 1 else 'run'} permissive"
            message = f"whoever brings no token may do everything, on every node: {who}"
            self._store.events.say("node", message, logging.WARNING)
        else:
            self._store.events.say("node", "rights bind from here on: no member runs permissive")

    def meet(self, hashed: bytes) -> None:
        """Let whoever brings the administrator's token be known now; raises a NodeError.

        He may be faster than the next look, and be refused for what he did right.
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
            changes |= _administrator(accounts, hashed)
        return changes

    def _hash(self) -> bytes:
        try:
            return self._administrator()
        except Exception as error:  # noqa: BLE001 - the node goes on with what there is
            _log.debug("the administrator's token: %s", error)
            return b""


def _administrator(accounts: Accounts, hashed: bytes) -> dict[bytes, bytes]:
    """Let the administrator's token of a node's folder be known, the first time that it is seen.

    Whoever can write there has the machine, and all that is on it. So this is also the way back in
    for who has lost the last one. A token that was taken back does not come again.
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
    """Give those of all members, as this node knows them."""
    members = store.membership.members()["members"]
    assert isinstance(members, list)  # noqa: S101 - narrows the type
    return frozenset(str(member["id"]) for member in members)
