"""Ownership of sessions and idempotency keys.

A session (an etcd lease) belongs to the user who opened it; the state machine stores the user's
identity, which a later user with the same name does not share. Only that user and administrators
may renew it, write in it, attach keys to it or close it, whatever permissions others have on its
keys.

- As in etcd, each of these uses also needs write permission on all attached keys, because it
  decides how long they live. The check takes one seek per permitted range, not one per key.
- The session that is checked must be the one that is used. A session named only by its number is
  rewritten to its full id, because the number may be reused before the command is applied.
- A session opened before authentication was enabled has no owner, so its keys alone decide. If it
  was opened over HTTP, where the rest of the id is a secret, only an administrator may use it by
  number.
- Idempotency keys are scoped to their user, so different users may choose the same key. On a
  permissive node they are global, as without authentication. Each write therefore also
  carries the digest for the other mode, under which an earlier attempt may have been recorded.

A revocation first catches up with the leader. A numbered write does not, and notices a key that
another user has attached within ``RECHECK_SECONDS``.
"""

from __future__ import annotations

import os
from bisect import bisect_right
from operator import itemgetter
from time import monotonic
from typing import TYPE_CHECKING

from anchor.api.sessions import is_http_session
from anchor.fsm import (
    AbortReason,
    CloseSession,
    IdempotencyKey,
    KeepAlive,
    Lifetime,
    OpenSession,
    Put,
    Result,
    SessionResult,
    SessionSequence,
    Status,
    Transaction,
    decode_write_options,
    encode_write_options,
    idempotency_digest,
    session_id,
    session_of_options,
    write_options_offset,
)
from anchor.replica.errors import Forbidden, ForeignSession, NodeError, NotSessionOwner
from anchor.security.access_policy import current_caller
from anchor.security.permissions import ALL_KEYS

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.api.auth.authorizer import Authorizer
    from anchor.fsm import Command, KeyRange, Operation, SessionInfo
    from anchor.node.reads.listing import ListedSession
    from anchor.node.store import Store
    from anchor.security.access_policy import Caller
    from anchor.security.permissions import Permissions

_NUMBER_BYTES = 8
_ANY_TOKEN = bytes(8)
_MAX_CACHED_SESSIONS = 10_000

RECHECK_SECONDS = 1.0
"""How long numbered writes may overlook a key that another user has attached to their session."""


class SessionOwnership:
    """Decides who may see a session, and creates a ``RequestCheck`` for each request."""

    def __init__(self, store: Store, authorizer: Authorizer) -> None:
        self._store = store
        self._authorizer = authorizer
        # By full session id: who was allowed, under which version of the records, and until when.
        self._allowed: dict[bytes, tuple[bytes, int, float]] = {}

    def is_known_allowed(self, caller: Caller, options: bytes) -> bool:
        """Return whether a write's encoded options are known to be allowed without waiting.

        That is so if there are none, or only a sequence number in a session that the caller may
        use. Such a write renews the session. The caller's permissions must be current.
        """
        if not options:
            return True
        session = session_of_options(options)
        if not session or caller.permissions is None:
            return False
        if caller.permissions.administers:
            return True
        identity, version, until = self._allowed.get(session, (b"", -1, 0.0))
        if identity == caller.identity and version == caller.version and monotonic() < until:
            return True
        try:
            known = _find_session(self._store, session)
            is_allowed = (
                known is not None
                and known.id == session
                and known.owner in {b"", caller.identity}
                and _has_keys_only_in(self._store, session, caller.permissions.writes)
            )
        except NodeError:
            return False  # The full check reports it.
        if is_allowed:
            if len(self._allowed) >= _MAX_CACHED_SESSIONS:
                self._allowed.clear()
            self._allowed[session] = caller.identity, caller.version, monotonic() + RECHECK_SECONDS
        return is_allowed

    def own_renewal(self, caller: Caller, command: KeepAlive) -> KeepAlive | None:
        """Return a renewal with the session's full id, if local state suffices to allow it.

        The caller's permissions must be current.
        """
        if caller.permissions is None:
            return None
        if caller.permissions.administers:
            return command
        try:
            own = _find_session(self._store, session_id(*command))
            if own is None or not own.owner or own.owner != caller.identity:
                return None
            if not _has_keys_only_in(self._store, own.id, caller.permissions.writes):
                return None
        except NodeError:
            return None  # The full check reports it.
        return KeepAlive(command.session, int.from_bytes(own.id[_NUMBER_BYTES:], "big"))

    def begin_request(self) -> RequestCheck:
        """Start checking a request of the current caller."""
        return RequestCheck(self._store, self._authorizer)

    def is_visible(self, session: SessionInfo) -> bool:
        """Return whether the caller may list the session.

        One without an owner is visible to those who may read some keys, including all of its own.
        """
        permissions = self._authorizer.permissions()
        if permissions is None:
            return False
        if session.owner:
            return permissions.administers or session.owner == current_caller.get().identity
        reads = permissions.reads
        return bool(reads) and _has_keys_only_in(self._store, session.id, reads)

    def restrict(self, sessions: Iterable[ListedSession]) -> Iterator[ListedSession]:
        """Yield the visible sessions, without key counts that include unreadable keys."""
        for listed in sessions:
            permissions = self._authorizer.permissions()
            if permissions is not None and self.is_visible(listed.session):
                may_count = _has_keys_only_in(self._store, listed.session.id, permissions.reads)
                yield listed if may_count else listed._replace(key_count=None)


class RequestCheck:
    """Checks the sessions that one request uses, and scopes its idempotency keys to the user.

    A request may name thousands of sessions, but the node catches up with the leader at most once;
    it then has everything that was committed before the request.

    ``resolved_locally`` is True if a session number was resolved to a full id without catching up.
    """

    def __init__(self, store: Store, authorizer: Authorizer) -> None:
        self._store = store
        self._authorizer = authorizer
        self._full_ids: dict[bytes, bytes] = {}  # of the sessions that have passed the check
        self._has_caught_up = False
        self.resolved_locally = False

    def check_write(self, command: bytes) -> bytes:
        """Check the options of an encoded write and return it rewritten; raises NodeError."""
        options_start = write_options_offset(command)
        if options_start == len(command):
            return command
        condition, idempotency, expiry = decode_write_options(command[options_start:])
        checked = condition, self._check_idempotency(idempotency), self._check_expiry(expiry)
        if checked == (condition, idempotency, expiry):
            return command
        return command[:options_start] + encode_write_options(*checked)

    def check_command(self, command: Command) -> Command:
        """Check any other command and return it rewritten for the current caller."""
        if isinstance(command, Transaction):
            return self._check_transaction(command)
        if isinstance(command, OpenSession):
            return command._replace(owner=current_caller.get().identity)
        if isinstance(command, KeepAlive | CloseSession):
            full_id = self._resolve_session(
                session_id(*command), closes=isinstance(command, CloseSession)
            )
            token = int.from_bytes(full_id[_NUMBER_BYTES:], "big")
            return command._replace(token=token)
        return command

    def _check_transaction(self, transaction: Transaction) -> Transaction:
        return transaction._replace(
            success=tuple(map(self._check_operation, transaction.success)),
            failure=tuple(map(self._check_operation, transaction.failure)),
            dedup=self._check_idempotency(transaction.dedup),
        )

    def _check_operation(self, operation: Operation) -> Operation:
        if isinstance(operation, Transaction):
            return self._check_transaction(operation)
        if isinstance(operation, Put):
            return operation._replace(lifetime=self._check_expiry(operation.lifetime))
        return operation

    def _check_expiry(self, expiry: Lifetime | None) -> Lifetime | None:
        if expiry is None or not expiry.session:
            return expiry
        return Lifetime(session=self._resolve_session(expiry.session))

    def _check_idempotency(
        self, idempotency: SessionSequence | IdempotencyKey | None
    ) -> SessionSequence | IdempotencyKey | None:
        if isinstance(idempotency, SessionSequence):
            try:
                self._resolve_session(idempotency.session)
            except Forbidden as error:
                raise ForeignSession(str(error)) from None
            return idempotency
        identity = current_caller.get().identity
        if idempotency is None or not identity:
            return idempotency
        # keys contain no NUL
        user_digest = idempotency_digest(b"%b\0%b" % (identity, idempotency.digest))
        digests = (
            (idempotency.digest, user_digest)
            if self._authorizer.access.admits_anonymous
            else (user_digest, idempotency.digest)
        )
        return IdempotencyKey(digests[0], idempotency.fingerprint, digests[1])

    def _resolve_session(self, session: bytes, *, closes: bool = False) -> bytes:
        """Return the full id of a session that the caller may use; raises NodeError otherwise."""
        permissions = self._authorizer.permissions()
        if permissions is None:
            self._authorizer.check_authenticated()
        elif permissions.administers:
            return session
        if session in self._full_ids:
            return self._full_ids[session]
        known = _find_session(self._store, session)
        is_own = known is not None and known.owner == current_caller.get().identity
        is_unowned = known is not None and not known.owner and known.id == session
        # This node may not have applied its creation, its expiry, or a key that closing deletes.
        if not self._has_caught_up and (closes or not (is_own or is_unowned)):
            self._authorizer.catch_up()  # at most once for each request
            self._has_caught_up = True
            known = _find_session(self._store, session)
        if known is None:
            return _unmatchable_id(session)
        by_number = session != known.id
        self.resolved_locally |= by_number and not self._has_caught_up
        self._check(known, by_number=by_number)
        self._full_ids[session] = known.id
        return known.id

    def _check(self, known: SessionInfo, *, by_number: bool) -> None:
        """Raise NodeError if the current caller may not use this session."""
        self._authorizer.check(
            lambda permissions: _has_keys_only_in(self._store, known.id, permissions.writes),
            "to use a session that has keys attached which it may not write",
        )
        if known.owner == current_caller.get().identity:
            return
        if known.owner or (by_number and is_http_session(known.id, self._store.state.cluster_id)):
            try:
                self._authorizer.check(_is_admin, "to use a session that is not its own")
            except Forbidden as error:
                raise NotSessionOwner(str(error)) from None


def _has_keys_only_in(store: Store, session: bytes, key_ranges: tuple[KeyRange, ...]) -> bool:
    """Return whether merged ranges contain all keys of a session. Takes one seek per range."""
    if key_ranges == (ALL_KEYS,):
        return True
    start = b""
    while (key := store.reads.first_key_of_session(session, start)) is not None:
        following = bisect_right(key_ranges, key, key=itemgetter(0))
        if not following:
            return False
        end = key_ranges[following - 1][1]
        if end is None:
            break
        if key >= end:
            return False
        start = end
    return True


def uses_sessions(transaction: Transaction) -> bool:
    """Return whether any branch of a transaction attaches a key to a session."""
    for operation in transaction.success + transaction.failure:
        if isinstance(operation, Put):
            if operation.lifetime is not None and operation.lifetime.session:
                return True
        elif isinstance(operation, Transaction) and uses_sessions(operation):
            return True
    return False


def failed_on_missing_session(result: object) -> bool:
    """Return whether a write failed because a session that it names does not exist."""
    if isinstance(result, Result):
        return result.abort_reason is AbortReason.NO_SESSION
    return isinstance(result, SessionResult) and result.status is Status.NO_SESSION


def _find_session(store: Store, session: bytes) -> SessionInfo | None:
    """Look up a session in local state, by its number alone if the token is the wildcard."""
    known = store.state.session(int.from_bytes(session[:_NUMBER_BYTES], "big"))
    if known is None or session in {known.id, known.id[:_NUMBER_BYTES] + _ANY_TOKEN}:
        return known
    return None


def _is_admin(permissions: Permissions) -> bool:
    return permissions.administers


def _unmatchable_id(session: bytes) -> bytes:
    """Return an id for a missing session that cannot match one when the command is applied."""
    if session[_NUMBER_BYTES:] != _ANY_TOKEN:
        return session
    return session[:_NUMBER_BYTES] + os.urandom(len(_ANY_TOKEN))
