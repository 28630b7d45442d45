"""A store wrapper that authorizes every call, whichever API it came through.

It sits between all handlers and the node, so no handler can bypass it. The caller is
:data:`anchor.security.access_policy.current_caller`.

- A read is authorized before it waits for the latest state, and again afterwards if permissions
  changed in the meantime.
- A write is authorized with the permissions that this node knows. If the leader has newer ones, it
  rejects the write (:mod:`anchor.replica.auth_revision`), which is then authorized again.
- A conditional write reveals the state of its key, so it also needs read permission. A caller
  without read permission is never shown previous values.
- :mod:`anchor.api.auth.ownership` checks the sessions that a write uses.
"""

from __future__ import annotations

import time
from contextvars import Context, copy_context
from functools import lru_cache, partial
from operator import attrgetter
from typing import TYPE_CHECKING

from gevent import get_hub, spawn_raw

from anchor.api.auth.authorized_history import read_history, read_keys
from anchor.api.auth.authorized_usage import measure_readable
from anchor.api.auth.authorized_watches import AuthorizedWatches, delegate
from anchor.api.auth.authorizer import Authorizer
from anchor.api.auth.ownership import SessionOwnership, failed_on_missing_session, uses_sessions
from anchor.api.auth.user_admin import UserAdmin, member_ids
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
from anchor.fsm.commands import make_tuple
from anchor.node.requests.authors import author_tag
from anchor.node.requests.blocking import BlockingCalls, execute
from anchor.node.requests.request import Read, Txn, Write, WriteAll
from anchor.replica.errors import PermissionsChanged
from anchor.security.access_policy import AccessPolicy, Requirement, current_caller
from anchor.security.permissions import (
    ALL_KEYS,
    contains_key,
    prefix_range,
    single_key_range,
)
from anchor.system.request_context import client_address
from anchor.system.request_trace import ensure_trace

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
    from typing import TypeVar

    from anchor.api.auth.certificate_monitor import CertificateMonitor
    from anchor.api.auth.ownership import RequestCheck
    from anchor.api.store import Backup, Entries, Store
    from anchor.etcd.store import Watches
    from anchor.fsm import (
        KeyRange,
        KeyValue,
        ListQuery,
        SessionInfo,
    )
    from anchor.fsm.queries import Difference, LoggedChange
    from anchor.node.consistency import Consistency
    from anchor.node.diagnostics.du.meter import Usage, UsageQuery
    from anchor.node.monitoring.health import Check
    from anchor.node.monitoring.metrics import Family
    from anchor.node.reads.caches import ReadCaches
    from anchor.node.reads.context import ReadContext
    from anchor.node.reads.history import HistoryPage, HistoryRequest
    from anchor.node.reads.listing import KeyPage, LockPage
    from anchor.node.reads.pinned_state import PinnedState
    from anchor.node.reads.sessions import ListedSession
    from anchor.node.requests.request import OnDone, Request
    from anchor.security.access_policy import Caller, Policy

    _T = TypeVar("_T")

# Bound once, because on the hot path the attribute lookup costs as much as the call.
_get_caller = current_caller.get

_COMMANDS = Write, Txn
_BY_CONDITION = ", which its condition requires"
_BY_TRANSACTION = ", which this transaction requires"


def with_authorization(
    store: Store,
    policy: Policy,
    timeout_seconds: float,
    certificate: CertificateMonitor | None = None,
) -> AuthorizedStore:
    """Wrap a store in authorization, and add the certificate to its status and metrics."""

    def is_other_member(node_id: str) -> bool:
        return node_id != store.member_id and node_id in member_ids(store)

    access = AccessPolicy(store.access_records, policy, is_other_member)
    authorizer = Authorizer(store, access, timeout_seconds)
    user_admin = UserAdmin(store, access, timeout_seconds, authorizer.audit)
    authorized = AuthorizedStore(store, authorizer, user_admin, certificate)
    store.inspection.register("status", lambda _parameters: authorized.status())
    return authorized


def _spawn(task: Callable[[], None]) -> None:
    """Run a task on a new greenlet with the current caller. ``gevent.spawn`` costs more."""
    spawn_raw(copy_context().run, task)


@lru_cache(maxsize=1024)
def _context_template(caller: Caller, host: str) -> Context:
    """Build the context of a client once, because copying it is several times as fast."""
    context = Context()
    context.run(current_caller.set, caller)
    context.run(client_address.set, host)
    return context


def _allows_txn(caller: Caller, command: bytes) -> bool:
    """Return whether a caller with current permissions may apply a transaction as it is."""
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


class AuthorizedStore(BlockingCalls):
    """An :class:`anchor.api.store.Store` that enforces the current caller's permissions."""

    def __init__(
        self,
        store: Store,
        authorizer: Authorizer,
        user_admin: UserAdmin,
        certificate: CertificateMonitor | None = None,
    ) -> None:
        self._certificate = certificate
        self._store = self.node = store
        self.user_admin = user_admin
        self.authorizer = self._authorizer = authorizer
        self._access = authorizer.access
        self._records = authorizer.access.records
        self._authorized_watches = AuthorizedWatches(store, authorizer)
        self._ownership = SessionOwnership(store, authorizer)

    # ----------------------------------------------------------------- submitted requests

    def submit(self, request: Request, on_done: OnDone) -> None:
        """Authorize a request and pass it on. ``on_done`` runs in the caller's context.

        The full check may have to wait for the leader, so it runs on a greenlet of its own.
        """
        if self._is_known_allowed(_get_caller(), request):
            self._forward(copy_context(), request, on_done)
        else:
            _spawn(partial(self._authorize_and_submit, request, on_done))

    def submit_as(  # noqa: PLR0913, PLR0917 - an object for the client would slow down every request
        self,
        token: bytes | None,
        cert_user: str,
        host: str,
        request: Request,
        on_done: OnDone,
        message: str = "",
    ) -> bool:
        """Like ``submit``, for a client that has no greenlet and so is not the current caller.

        Returns False and submits nothing unless local state knows the user, because deciding that
        may block. The user becomes the author of a write.
        """
        caller = self._access.caller(token, cert_user)
        if not caller.name or caller.permissions is None:
            return False
        if isinstance(request, _COMMANDS):
            command, keys, timeout_seconds, _ = request
            author = author_tag(caller.name, message)
            request = make_tuple(type(request), (command, keys, timeout_seconds, author))
        context = _context_template(caller, host).copy()  # It cannot be entered twice at once.
        if self._is_known_allowed(caller, request):
            self._forward(context, request, on_done)
        else:
            context.run(_spawn, partial(self._authorize_and_submit, request, on_done))
        return True

    def _is_known_allowed(self, caller: Caller, request: Request) -> bool:
        """Whether the caller's cached prefixes allow a read or write of one key, or a Txn."""
        is_current = caller.version == self._records.access_version
        if isinstance(request, Read):  # A barrier read returns no data and needs no permission.
            return not request.key or (is_current and request.key.startswith(caller.reads))
        if not (isinstance(request, Write) and request.key is not None and is_current):
            return is_current and isinstance(request, Txn) and _allows_txn(caller, request.command)
        command = request.command
        has_no_options = len(command) == 2 + command[1]  # recognizes only short commands
        return request.key.startswith(caller.writes) and (
            has_no_options
            or self._ownership.is_known_allowed(caller, command[write_options_offset(command) :])
        )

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

    # ----------------------------------------------------------------- other reads

    def _read_authorized(self, key_range: KeyRange, read: Callable[[], _T]) -> _T:
        """Call ``read``, authorizing the key range before and, if necessary, afterwards."""
        self._authorizer.check_reads(key_range)
        version = self._records.access_version
        result = read()
        if version != self._records.access_version:
            self._authorizer.check_reads(key_range)
        return result

    def read_as_of(
        self, key: bytes, revision: int, consistency: Consistency, timeout_seconds: float
    ) -> KeyValue | None:
        return self._read_authorized(
            single_key_range(key),
            lambda: self._store.read_as_of(key, revision, consistency, timeout_seconds),
        )

    def get_as_of(self, key: bytes, revision: int) -> KeyValue | None:
        self._authorizer.check_reads(single_key_range(key))
        return self._store.get_as_of(key, revision)

    def last_deletion(self, key: bytes, revision: int) -> int | None:
        self._authorizer.check_reads(single_key_range(key))
        return self._store.last_deletion(key, revision)

    def get_first(self, prefix: bytes) -> bytes | None:
        """Return the first key with a prefix, if the caller may read the whole prefix.

        A caller with only write permission gets the prefix itself in place of the key's name.
        """
        permissions, key_range = self._authorizer.permissions(), prefix_range(prefix)
        if (
            permissions is not None
            and permissions.may_write(key_range)
            and not permissions.may_read(key_range)
        ):
            return None if self._store.get_first(prefix) is None else prefix
        self._authorizer.check_reads(key_range)
        return self._store.get_first(prefix)

    def between(
        self,
        key_range: KeyRange,
        revision: int,
        context: ReadContext,
        limit: int = 0,
        *,
        keys_only: bool = False,
    ) -> Iterable[tuple[bytes, bytes]]:
        self._authorizer.check_reads(key_range)
        return self._store.between(key_range, revision, context, limit, keys_only=keys_only)

    def read_caches(self, key_range: KeyRange) -> ReadCaches:
        self._authorizer.check_reads(key_range)
        return self._store.read_caches(key_range)

    def count(self, key_range: KeyRange, revision: int, context: ReadContext) -> int | None:
        self._authorizer.check_reads(key_range)
        return self._store.count(key_range, revision, context)

    def start_of_last(
        self, key_range: KeyRange, revision: int, keys: int, context: ReadContext
    ) -> bytes:
        self._authorizer.check_reads(key_range)
        return self._store.start_of_last(key_range, revision, keys, context)

    def authorize_reads(self, transaction: Transaction) -> None:
        if self._authorizer.permissions() is None:
            self._authorizer.check_authenticated()
        reads, _ = accessed_ranges(transaction)
        self._authorizer.check_reads(*reads, reason=_BY_TRANSACTION)

    def replaced_at(self, revision: int) -> list[tuple[bytes, bytes | None]]:
        """Return what a revision replaced, omitting values that the caller may not read."""
        permissions = self._authorizer.permissions()
        reads = () if permissions is None else permissions.reads
        return [
            (key, before if contains_key(reads, key) else None)
            for key, before in self._store.replaced_at(revision)
        ]

    def keys(
        self,
        query: ListQuery,
        limit: int,
        consistency: Consistency,
        timeout_seconds: float,
        revision: int = 0,
    ) -> KeyPage:
        return read_keys(
            self._authorizer,
            query,
            lambda each: self._store.keys(each, limit, consistency, timeout_seconds, revision),
        )

    def history_changes(
        self, request: HistoryRequest, consistency: Consistency, timeout_seconds: float
    ) -> HistoryPage[LoggedChange]:
        read = self._store.history_changes
        return read_history(
            self._authorizer, request, lambda each: read(each, consistency, timeout_seconds)
        )

    def history_differences(
        self, request: HistoryRequest, consistency: Consistency, timeout_seconds: float
    ) -> HistoryPage[Difference]:
        read = self._store.history_differences
        return read_history(
            self._authorizer, request, lambda each: read(each, consistency, timeout_seconds)
        )

    def measure_usage(
        self, query: UsageQuery, consistency: Consistency, timeout_seconds: float
    ) -> Usage:
        measure = self._store.measure_usage
        return measure_readable(
            self._authorizer, query, lambda each: measure(each, consistency, timeout_seconds)
        )

    def locks(
        self, query: ListQuery, limit: int, consistency: Consistency, timeout_seconds: float
    ) -> LockPage:
        read = self._store.locks
        return read_keys(
            self._authorizer, query, lambda each: read(each, limit, consistency, timeout_seconds)
        )

    def entries(
        self, prefix: bytes, consistency: Consistency, timeout_seconds: float, revision: int = 0
    ) -> Entries:
        return self._read_authorized(
            prefix_range(prefix),
            lambda: self._store.entries(prefix, consistency, timeout_seconds, revision),
        )

    def backup(self, consistency: Consistency, timeout_seconds: float) -> Backup:
        """Start a backup. It contains all keys and token hashes, so it needs an administrator."""
        self._authorizer.check_admin()
        return self._store.backup(consistency, timeout_seconds)

    def pin_state(self) -> PinnedState:
        self._authorizer.check_admin()
        return self._store.pin_state()

    def defragment(self) -> None:
        self._authorizer.check_admin()
        self._store.defragment()

    # ----------------------------------------------------------------- writes

    def _authorized(self, request: Request, check: RequestCheck) -> Request:
        """Return a write request as the caller may submit it; raises NodeError if it is denied."""
        if isinstance(request, Write) and request.key is not None:
            command = self._authorize_write(request.command, request.key, check)
            return request._replace(command=command)
        if isinstance(request, Write | Txn):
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
            self._authorizer.check_reads(*reads, reason=_BY_TRANSACTION)
        elif isinstance(command, Compact):
            self._authorizer.check(attrgetter("compacts"), Requirement.COMPACTION.value)
        elif not isinstance(command, OpenSession | CloseSession | KeepAlive):
            self._authorizer.check_admin()
        checked = check.check_command(command)
        return encoded if checked == command else encode_command(checked)

    # ----------------------------------------------------------------- sessions, watches

    def sessions(self) -> list[SessionInfo]:
        return [item for item in self._store.sessions() if self._ownership.is_visible(item)]

    def sessions_from(self, start: bytes) -> Iterator[ListedSession]:
        return self._ownership.restrict(self._store.sessions_from(start))

    def first_key_of_session(self, session: bytes, start: bytes) -> bytes | None:
        """Return the key to an administrator. Ownership checks use the wrapped store."""
        self._authorizer.check_admin()
        return self._store.first_key_of_session(session, start)

    def keys_of_session(self, session: bytes, context: ReadContext) -> Iterator[bytes]:
        """Yield the keys if the caller owns the session, or else as long as it may read them."""
        is_owner = self._ownership.owns(session)
        if not is_owner:
            self._authorizer.check_reads()
        for key in self._store.keys_of_session(session, context):
            if not is_owner:
                self._authorizer.check_reads(single_key_range(key))
            yield key

    @property
    def watches(self) -> Watches:
        return self._authorized_watches

    # ----------------------------------------------------------------- authorized per route

    membership = delegate("_store")
    change_witness = delegate("_store")
    events = delegate("_store")
    inspection = delegate("_store")
    load_meter = delegate("_store")
    members_out_of_space = delegate("_store")

    def status(self) -> Mapping[str, object]:
        extra = {} if self._certificate is None else self._certificate.status()
        return {**self._store.status(), **extra}

    def health(self) -> Sequence[Check]:
        """Return the health checks. Reasons name members, so unknown callers do not get them."""
        checks = self._store.health()
        if self._authorizer.permissions() is not None:
            return checks
        return [
            item._replace(reason="ok" if item.passed else f"{item.name} is not ok")
            for item in checks
        ]

    def metrics(self) -> Sequence[Family]:
        extra = () if self._certificate is None else self._certificate.metrics()
        return [*self._store.metrics(), *extra]

    # ----------------------------------------------------------------- unrestricted

    session = delegate("_store")
    access_records = delegate("_store")
    access_change_callbacks = delegate("_store")
    stop = delegate("_store")
    member_id = delegate("_store")
    cluster_id = delegate("_store")
    leader_id = delegate("_store")
    term = delegate("_store")
    applied_index = delegate("_store")
    revision = delegate("_store")
    compacted = delegate("_store")
    supports_history = delegate("_store")
    supports_sessions = delegate("_store")
    supports_compaction_permission = delegate("_store")
    election_timeout_seconds = delegate("_store")
    resolve_point = delegate("_store")
    can_read = delegate("_store")
    would_compact = delegate("_store")
    seconds_left = delegate("_store")
