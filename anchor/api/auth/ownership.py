"""Ownership of sessions and idempotency keys.

A session (an etcd lease) belongs to the user who opened it; the state machine stores the name. Only
that user and administrators may renew it, write in it, attach keys to it or close it, whatever
permissions others have on its keys.

- The session that is checked must be the one that is used. A session named only by its number is
  rewritten to its full id, because the number may be reused before the command is applied.
- A session opened before authentication was enabled has no owner. Any caller with its full id may
  continue to use it. To use it by number, a caller needs write permission on all attached keys. If
  it was opened over HTTP, where the rest of the id is a secret, only an administrator may.
- Idempotency keys are scoped to their user, so different users may choose the same key. While the
  cluster is permissive they are global, as without authentication. Each write therefore also
  carries the digest for the other mode, under which an earlier attempt may have been recorded.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from anchor.api.sessions import is_of_http
from anchor.fsm import (
    ByKey,
    CloseSession,
    Ends,
    Impossible,
    InSession,
    KeepAlive,
    OpenSession,
    Result,
    SessionResult,
    Status,
    Store,
    Transaction,
    decode_more,
    digest_of_key,
    encode_more,
    more_at,
    session_id,
    session_written_in,
)
from anchor.replica.errors import Forbidden, ForeignSession
from anchor.security.access_policy import current
from anchor.security.permissions import has_key

if TYPE_CHECKING:
    from anchor.api.auth.authorizer import Judge
    from anchor.api.store import Store as Node
    from anchor.fsm import Command, KnownSession, Operation
    from anchor.security.access_policy import Caller
    from anchor.security.permissions import Rights

_NUMBER_BYTES = 8
_ANY_TOKEN = bytes(8)
_KNOWN_MAX = 10_000


class Owners:
    """Caches session owners, and creates a ``RequestCheck`` for each request."""

    def __init__(self, store: Node, judge: Judge) -> None:
        self._store = store
        self._judge = judge
        self._known: dict[bytes, str] = {}  # owner by full session id; neither ever changes

    def knows(self, caller: Caller, more: bytes) -> bool:
        """Return whether a write's encoded options are known to be allowed without a lookup.

        That is so if there are none, or only a sequence number in a session that the caller may
        use.
        """
        if not more:
            return True
        session = session_written_in(more)
        if not session or caller.rights is None:
            return False
        return caller.rights.administers or self._known.get(session) in {"", caller.name}

    def request(self) -> Request:
        """Start checking a request of the current caller."""
        return Request(self._store, self._judge, self._known)

    def owns(self, session: bytes) -> bool:
        """Return whether the current caller owns this session."""
        known, name = _find(self._store, session), current.get().name.encode()
        return known is not None and known.owner == name != b""

    def is_seen(self, session: KnownSession) -> bool:
        """Return whether the caller may list the session: as its owner or an admin, or unowned."""
        rights = self._judge.rights()
        administers = rights is not None and rights.administers
        return administers or session.owner in {b"", current.get().name.encode()}


class Request:
    """Checks the sessions that one request uses, and scopes its idempotency keys to the user.

    A request may name thousands of sessions, but the node catches up with the leader at most once;
    it then has everything that was committed before the request.

    ``resolved_locally`` is True if a session number was resolved to a full id without catching up.
    """

    def __init__(self, store: Node, judge: Judge, owner_cache: dict[bytes, str]) -> None:
        self._store = store
        self._judge = judge
        self._known = owner_cache
        self._has_caught_up = False
        self.knew_by_number = False

    def of_write(self, command: bytes) -> bytes:
        """Check the options of an encoded write and return it rewritten; raises NodeError."""
        begins = more_at(command)
        if begins == len(command):
            return command
        condition, once, ends = decode_more(command[begins:])
        judged = condition, self._once(once), self._ends(ends)
        if judged == (condition, once, ends):
            return command
        return command[:begins] + encode_more(*judged)

    def of(self, command: Command) -> Command:
        """Check any other command and return it rewritten for the current caller."""
        if isinstance(command, Transaction):
            return self._transaction(command)
        if isinstance(command, OpenSession):
            return command._replace(owner=current.get().name.encode())
        if isinstance(command, KeepAlive | CloseSession):
            called = self._use(session_id(*command), closes=isinstance(command, CloseSession))
            token = int.from_bytes(called[_NUMBER_BYTES:], "big")
            return command._replace(token=token)
        return command

    def _transaction(self, transaction: Transaction) -> Transaction:
        return transaction._replace(
            success=tuple(map(self._operation, transaction.success)),
            failure=tuple(map(self._operation, transaction.failure)),
            once=self._once(transaction.once),
        )

    def _operation(self, operation: Operation) -> Operation:
        if isinstance(operation, Transaction):
            return self._transaction(operation)
        if isinstance(operation, Store):
            return operation._replace(ends=self._ends(operation.ends))
        return operation

    def _ends(self, ends: Ends | None) -> Ends | None:
        if ends is None or not ends.session:
            return ends
        return Ends(session=self._use(ends.session))

    def _once(self, once: InSession | ByKey | None) -> InSession | ByKey | None:
        if isinstance(once, InSession):
            try:
                self._use(once.session)
            except Forbidden as error:
                raise ForeignSession(str(error)) from None
            return once
        name = current.get().name
        if once is None or not name:
            return once
        own = digest_of_key(b"%b\0%b" % (name.encode(), once.digest))  # keys contain no NUL
        digests = (once.digest, own) if self._judge.gate.is_open else (own, once.digest)
        return ByKey(digests[0], once.fingerprint, digests[1])

    def _use(self, session: bytes, *, closes: bool = False) -> bytes:
        """Return the full id of a session that the caller may use; raises NodeError otherwise."""
        rights, name = self._judge.rights(), current.get().name
        if rights is None:
            self._judge.check_known()
        elif rights.administers:
            return session
        owner = self._known.get(session)
        if owner is not None and (owner == name or not (owner or closes)):
            return session
        known = _find(self._store, session)
        if not self._has_caught_up and (known is None or known.owner != name.encode()):
            self._judge.catch_up()  # this node may not have applied its creation or expiry yet
            self._has_caught_up = True
            known = _find(self._store, session)
        if known is None:
            return _of_nobody(session)
        by_number = session != known.id
        self.knew_by_number |= by_number and not self._has_caught_up
        self._check(known, closes=closes, by_number=by_number)
        if len(self._known) >= _KNOWN_MAX:
            self._known.clear()
        self._known[known.id] = known.owner.decode()
        return known.id

    def _check(self, known: KnownSession, *, closes: bool, by_number: bool) -> None:
        """Raise NodeError if the current caller may not use this session."""
        if known.owner == current.get().name.encode():
            return
        if known.owner or (by_number and is_of_http(known.id, self._store.cluster_id)):
            self._judge.check(_administers, "to use a session that is not its own")
        elif closes or by_number:
            held = self._store.keys_of_session(known.id)
            self._judge.check(
                lambda rights: all(has_key(rights.writes, key) for key in held),
                "to use a session that has keys attached which it may not write",
            )


def names_no_session(done: object) -> bool:
    """Return whether a write failed because a session that it names does not exist."""
    if isinstance(done, Result):
        return done.status is Status.IMPOSSIBLE and done.version == Impossible.NO_SESSION
    return isinstance(done, SessionResult) and done.status is Status.NO_SESSION


def _find(store: Node, session: bytes) -> KnownSession | None:
    """Look up a session in local state, by its number alone if the token is the wildcard."""
    known = store.session(int.from_bytes(session[:_NUMBER_BYTES], "big"))
    if known is None or session in {known.id, known.id[:_NUMBER_BYTES] + _ANY_TOKEN}:
        return known
    return None


def _administers(rights: Rights) -> bool:
    return rights.administers


def _of_nobody(session: bytes) -> bytes:
    """Return an id for a missing session that cannot match one when the command is applied."""
    if session[_NUMBER_BYTES:] != _ANY_TOKEN:
        return session
    return session[:_NUMBER_BYTES] + os.urandom(len(_ANY_TOKEN))
