"""Authorizes every submitted request, whichever API it came through.

The caller is :data:`anchor.security.access_policy.current_caller`.

- A read is authorized before it waits for the latest state, and again afterwards if permissions
  changed in the meantime.
- A write is authorized with the permissions that this node knows. If the leader has newer ones, it
  rejects the write (:mod:`anchor.replica.auth_revision`), which is then authorized again.
- A conditional write reveals the state of its key, so it also needs read permission.
- :mod:`anchor.api.auth.ownership` checks the sessions that a write uses.
"""

from __future__ import annotations

import time
from contextvars import Context, copy_context
from functools import lru_cache, partial
from operator import attrgetter
from typing import TYPE_CHECKING

from gevent import get_hub, spawn_raw

from anchor.api.auth.authorized_reads import BY_TRANSACTION
from anchor.api.auth.ownership import failed_on_missing_session, uses_sessions
from anchor.event_loop.request_trace import client_address, ensure_trace
from anchor.fsm import (
    CloseSession,
    Compact,
    KeepAlive,
    OpenSession,
    Transaction,
    accessed_ranges,
    decode_command,
    decode_write_options,
    encode_command,
    keys_written,
    write_options_offset,
)
from anchor.fsm.encoding.commands import decode_renewal, encode_renewal
from anchor.fsm.encoding.updates import plain_update_key
from anchor.node.requests.authors import author_tag
from anchor.node.requests.request import Read, Txn, WriteAll, WriteKey, execute
from anchor.replica.errors import PermissionsChanged
from anchor.security.access_policy import Requirement, current_caller
from anchor.security.permissions import ALL_KEYS, single_key_range

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.auth.authorizer import Authorizer
    from anchor.api.auth.ownership import RequestCheck, SessionOwnership
    from anchor.node.requests.request import OnDone, Request
    from anchor.node.store import Store
    from anchor.security.access_policy import Caller
    from anchor.security.identities import CertificateUser

# Bound once, because on the hot path the attribute lookup costs as much as the call.
_get_caller = current_caller.get

_COMMANDS = WriteKey, Txn
_BY_CONDITION = ", which its condition requires"


def _spawn(task: Callable[[], None]) -> None:
    """Run a task on a new greenlet with the current caller. ``gevent.spawn`` costs more."""
    spawn_raw(copy_context().run, task)


@lru_cache(maxsize=1024)
def context_template(caller: Caller, host: str) -> Context:
    """Build the context of a client once, because copying it is several times as fast."""
    context = Context()
    context.run(current_caller.set, caller)
    context.run(client_address.set, host)
    return context


def _allows_txn(caller: Caller, command: bytes) -> bool:
    """Return whether a caller with current permissions may apply a transaction as it is."""
    key = plain_update_key(command)
    if key is not None and key.startswith(caller.writes) and key.startswith(caller.reads):
        return True
    transaction, permissions = decode_command(command), caller.permissions
    if permissions is None or not isinstance(transaction, Transaction) or transaction.dedup:
        return False
    if permissions.administers:
        return True
    reads, writes = accessed_ranges(transaction)
    return (
        all(map(permissions.may_write, writes))
        and all(map(permissions.may_read, reads))
        and not uses_sessions(transaction)
    )


class AuthorizedRequests:
    """The ``submit`` of a store that enforces the caller's permissions."""

    def __init__(self, store: Store, authorizer: Authorizer, ownership: SessionOwnership) -> None:
        self._store = store
        self._authorizer = authorizer
        self._access = authorizer.access
        self._records = authorizer.access.records
        self._ownership = ownership

    def submit(self, request: Request, on_done: OnDone) -> None:
        """Authorize a request and pass it on. ``on_done`` runs in the caller's context.

        The full check may have to wait for the leader, so it runs on a greenlet of its own.
        """
        if self._access.is_open or self._is_known_allowed(_get_caller(), request):
            self._forward(copy_context(), request, on_done)
            return
        caller = _get_caller()
        if caller.usage:  # A stream of keep-alives is authenticated only when it opens.
            caller.usage.record(client_address.get())
        if (renewal := self._allowed_renewal(caller, request)) is not None:
            run: Callable[..., None] = copy_context().run
            self._store.submit(renewal, partial(run, self._complete_renewal, request, on_done))
        else:
            _spawn(partial(self._authorize_and_submit, request, on_done))

    def submit_as(  # noqa: PLR0913, PLR0917 - an object for the client would slow down every request
        self,
        token: bytes | None,
        cert_user: CertificateUser | None,
        host: str,
        request: Request,
        on_done: OnDone,
        message: str = "",
    ) -> bool:
        """Like ``submit``, for a client that has no greenlet and so is not the current caller.

        Returns False and submits nothing unless local state knows the user, because deciding that
        may block. The user becomes the author of a write.
        """
        version = self._records.access_version
        if version == self._access.open_version or self._access.is_open:  # the first is faster
            self._store.submit(
                request, partial(self._complete_open, token, host, request, on_done, version)
            )
            return True
        caller = self._access.caller(token, cert_user)
        if not caller.name or caller.permissions is None:
            return False
        if caller.usage:
            caller.usage.record(host)
        if isinstance(request, _COMMANDS):
            request = request._replace(author=author_tag(caller.name, message))
        context = context_template(caller, host).copy()  # It cannot be entered twice at once.
        if self._is_known_allowed(caller, request):
            self._forward(context, request, on_done)
        else:
            context.run(_spawn, partial(self._authorize_and_submit, request, on_done))
        return True

    def _complete_open(  # noqa: PLR0913, PLR0917 - as above
        self,
        token: bytes | None,
        host: str,
        request: Request,
        on_done: OnDone,
        version: int,
        outcome: object,
    ) -> None:
        """Complete a request to an open node. Its caller matters only if permissions changed."""
        if version == self._records.access_version and type(outcome) is not PermissionsChanged:
            on_done(outcome)
        else:
            context = context_template(self._access.caller(token), host).copy()
            context.run(self._recheck, request, on_done, version, outcome)

    def _is_known_allowed(self, caller: Caller, request: Request) -> bool:
        """Whether the caller's cached prefixes allow a read or write of one key, or a Txn."""
        is_current = caller.version == self._records.access_version
        if isinstance(request, Read):  # A barrier read returns no data and needs no permission.
            return not request.key or (is_current and request.key.startswith(caller.reads))
        if not (isinstance(request, WriteKey) and request.key is not None and is_current):
            return is_current and isinstance(request, Txn) and _allows_txn(caller, request.command)
        command = request.command
        has_no_options = len(command) == 2 + command[1]  # recognizes only short commands
        return request.key.startswith(caller.writes) and (
            has_no_options
            or self._ownership.is_known_allowed(caller, command[write_options_offset(command) :])
        )

    def _allowed_renewal(self, caller: Caller, request: Request) -> WriteKey | None:
        """Return the request as it may be submitted, if it renews a session of the caller."""
        if not isinstance(request, WriteKey) or request.key is not None:
            return None
        command = decode_renewal(request.command)
        if command is None or caller.version != self._records.access_version:
            return None
        renewal = self._ownership.own_renewal(caller, command)
        return None if renewal is None else request._replace(command=encode_renewal(*renewal))

    def _complete_renewal(self, request: Request, on_done: OnDone, outcome: object) -> None:
        """Complete a renewal, unless the local state that allowed it was stale."""
        if isinstance(outcome, PermissionsChanged) or failed_on_missing_session(outcome):
            _spawn(partial(self._authorize_and_submit, request, on_done, is_retry=True))
        else:
            on_done(outcome)

    def _forward(self, context: Context, request: Request, on_done: OnDone) -> None:
        version = self._records.access_version
        run: Callable[..., None] = context.run
        self._store.submit(request, partial(run, self._recheck, request, on_done, version))

    def _recheck(self, request: Request, on_done: OnDone, version: int, outcome: object) -> None:
        """Complete a forwarded request, unless a change of permissions has overtaken it."""
        if isinstance(request, Read):
            # Not ``caller.version``: a concurrent request of the same caller may have refreshed it.
            has_changed = version != self._records.access_version
            is_outdated = has_changed and request.key and not self._authorizer.may_read(request.key)
        else:
            is_outdated = isinstance(outcome, PermissionsChanged)
        if is_outdated:
            _spawn(partial(self._authorize_and_submit, request, on_done, is_retry=True))
        else:
            on_done(outcome)

    def _authorize_and_submit(
        self, request: Request, on_done: OnDone, *, is_retry: bool = False
    ) -> None:
        """Run the full check, which blocks the greenlet, and then the request."""
        ensure_trace()
        run_on_loop: Callable[..., object] = get_hub().loop.run_callback
        complete = partial(run_on_loop, copy_context().run, on_done)
        try:
            if isinstance(request, Read):
                self._authorizer.check_reads(single_key_range(request.key))
                self._forward(copy_context(), request, on_done)
                return
            if is_retry:
                self._authorizer.catch_up()
            complete(self._write_authorized(request))
        except Exception as error:  # noqa: BLE001 - it is the request's outcome
            complete(error)

    def _authorized(self, request: Request, check: RequestCheck) -> Request:
        """Return a write request as the caller may submit it; raises NodeError if it is denied."""
        if isinstance(request, WriteKey) and request.key is not None:
            command = self._authorize_write(request.command, request.key, check)
            return request._replace(command=command)
        if isinstance(request, WriteKey | Txn):
            return request._replace(command=self._authorize_command(request.command, check))
        if not isinstance(request, WriteAll):
            raise TypeError(f"a {type(request).__name__} has no single caller to authorize")
        permissions = self._authorizer.permissions()
        if permissions is None or permissions.writes != (ALL_KEYS,):
            self._authorizer.check_writes(*map(single_key_range, keys_written(request.commands)))
        return request._replace(commands=[*map(check.check_write, request.commands)])

    def _authorize_write(self, command: bytes, key: bytes, check: RequestCheck) -> bytes:
        """Return the write as the caller may apply it; raises NodeError if it is denied."""
        self._authorizer.check_writes(single_key_range(key))
        if not self._authorizer.may_read(key):
            condition, *_ = decode_write_options(command[write_options_offset(command) :])
            if condition is not None:
                self._authorizer.check_reads(single_key_range(key), reason=_BY_CONDITION)
        return check.check_write(command)

    def _write_authorized(self, request: Request) -> object:
        """Authorize and write, retrying until the timeout if this node's state was stale.

        The state was stale if permissions changed during the write, or if a session named only by
        its number exists here but not when the write is applied: it has expired, and the number may
        have been reused.

        Raises ``PermissionsChanged`` if permissions keep changing faster than a write reaches the
        leader.
        """
        deadline = time.monotonic() + request.timeout_seconds
        while True:
            version, check = self._records.access_version, self._ownership.begin_request()
            checked = self._authorized(request, check)
            if version != self._records.access_version:  # some checks used older permissions
                continue
            try:
                result = execute(self._store, checked)
            except PermissionsChanged:
                if time.monotonic() >= deadline:
                    raise
            else:
                was_stale = check.resolved_locally and failed_on_missing_session(result)
                if not was_stale or time.monotonic() >= deadline:
                    return result
            self._authorizer.catch_up()

    def _authorize_command(self, encoded: bytes, check: RequestCheck) -> bytes:
        """Return any other command as the caller may apply it; raises NodeError if denied."""
        command, permissions = decode_command(encoded), self._authorizer.permissions()
        if command == Compact():  # only enables revisions and compacts nothing
            return encoded
        if permissions is None:
            self._authorizer.check_authenticated()
        if isinstance(command, Transaction):
            reads, writes = accessed_ranges(command)
            self._authorizer.check_writes(*writes)
            self._authorizer.check_reads(*reads, reason=BY_TRANSACTION)
        elif isinstance(command, Compact):
            self._authorizer.check(attrgetter("compacts"), Requirement.COMPACTION.value)
        elif not isinstance(command, OpenSession | CloseSession | KeepAlive):
            self._authorizer.check_admin()
        checked = check.check_command(command)
        return encoded if checked == command else encode_command(checked)
