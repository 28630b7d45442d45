"""Whose a session is, and whose an idempotency key.

A session, or a lease, belongs to the user who opened it; the state machine keeps his name. He and
administrators may keep it alive, write in it, have keys end with it, and end it. Others may not,
whatever rights they have to its keys.

- What is judged here is what is done: a session that was named by its number alone is named by all
  of its id from here on. Its number may be another's by the time that the command is applied.
- A session belongs to nobody that was opened before users were known. Whoever knows all of its id
  goes on with it. By its number alone only he may who could write all keys that end with it, and
  nobody but an administrator if it was opened by HTTP: there the rest of the id is a secret.
- An idempotency key is its user's: others may call their requests the same. While a cluster is
  open, it is everybody's, as without users. So each write says by which other digest its first copy
  may be remembered that came before that has changed.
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
    """Knows whose sessions are, and has each request judged that names some."""

    def __init__(self, store: Node, judge: Judge) -> None:
        self._store = store
        self._judge = judge
        self._known: dict[bytes, str] = {}  # owners, by whole ids: neither ever changes

    def knows(self, caller: Caller, more: bytes) -> bool:
        """Whether this, which a write says besides its key and value, is known to be in order.

        Mostly there is nothing, or the next place in a session that is the caller's.
        """
        if not more:
            return True
        session = session_written_in(more)
        if not session or caller.rights is None:
            return False
        return caller.rights.administers or self._known.get(session) in {"", caller.name}

    def request(self) -> Request:
        """Begin to judge a request of who asks now."""
        return Request(self._store, self._judge, self._known)

    def owns(self, session: bytes) -> bool:
        """Whether the session of this id is of who asks."""
        known, name = _find(self._store, session), current.get().name.encode()
        return known is not None and known.owner == name != b""

    def is_seen(self, session: KnownSession) -> bool:
        """Whether who asks is told of it: it is his own, or nobody's."""
        rights = self._judge.rights()
        administers = rights is not None and rights.administers
        return administers or session.owner in {b"", current.get().name.encode()}


class Request:
    """Judges the commands of one request: which sessions they use; and parts idempotency keys.

    It may name thousands of sessions, but the leader is asked once at most: this node has then all
    that was done before the request.

    ``knew_by_number`` says that it was not asked about a session that has only its number from who
    asks: this node takes it for the one that it knows.
    """

    def __init__(self, store: Node, judge: Judge, known: dict[bytes, str]) -> None:
        self._store = store
        self._judge = judge
        self._known = known
        self._has_caught_up = False
        self.knew_by_number = False

    def of_write(self, command: bytes) -> bytes:
        """Judge what a serialized write says besides its key and value; raises a NodeError."""
        begins = more_at(command)
        if begins == len(command):
            return command
        condition, once, ends = decode_more(command[begins:])
        judged = condition, self._once(once), self._ends(ends)
        if judged == (condition, once, ends):
            return command
        return command[:begins] + encode_more(*judged)

    def of(self, command: Command) -> Command:
        """Judge any other command, and give it as who asks may have it done."""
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
        own = digest_of_key(b"%b\0%b" % (name.encode(), once.digest))  # no key has a zero byte
        digests = (once.digest, own) if self._judge.gate.is_open else (own, once.digest)
        return ByKey(digests[0], once.fingerprint, digests[1])

    def _use(self, session: bytes, *, closes: bool = False) -> bytes:
        """Give the whole id of a session that who asks may use; raises a NodeError."""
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
            self._judge.catch_up()  # this node may not have heard of it yet, or of its end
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
        """Raise a NodeError if who asks may not use this session."""
        if known.owner == current.get().name.encode():
            return
        if known.owner or (by_number and is_of_http(known.id, self._store.cluster_id)):
            self._judge.check(_administers, "to use a session that is not its own")
        elif closes or by_number:
            held = self._store.keys_of_session(known.id)
            self._judge.check(
                lambda rights: all(has_key(rights.writes, key) for key in held),
                "to use a session with which keys end that it may not write",
            )


def names_no_session(done: object) -> bool:
    """Whether a write did nothing because there is no session that it names, or a key of it."""
    if isinstance(done, Result):
        return done.status is Status.IMPOSSIBLE and done.version == Impossible.NO_SESSION
    return isinstance(done, SessionResult) and done.status is Status.NO_SESSION


def _find(store: Node, session: bytes) -> KnownSession | None:
    """Look for it here, by its number if that is all there is."""
    known = store.session(int.from_bytes(session[:_NUMBER_BYTES], "big"))
    if known is None or session in {known.id, known.id[:_NUMBER_BYTES] + _ANY_TOKEN}:
        return known
    return None


def _administers(rights: Rights) -> bool:
    return rights.administers


def _of_nobody(session: bytes) -> bytes:
    """Give the id of a session that is not there: nor shall it be, when a command is applied."""
    if session[_NUMBER_BYTES:] != _ANY_TOKEN:
        return session
    return session[:_NUMBER_BYTES] + os.urandom(len(_ANY_TOKEN))
