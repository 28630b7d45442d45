"""A store wrapper that authorizes every call, whichever API it came through.

It sits between all handlers and the node, so no handler can bypass it. The caller is
:data:`anchor.security.access_policy.current`.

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
from functools import partial
from typing import TYPE_CHECKING

from anchor.api.auth.authorized_watches import JudgedWatches
from anchor.api.auth.authorizer import Judge
from anchor.api.auth.ownership import Owners, names_no_session
from anchor.api.auth.user_admin import Registrar, member_ids
from anchor.fsm import (
    CloseSession,
    Compact,
    KeepAlive,
    OpenSession,
    Transaction,
    decode_command,
    decode_more,
    encode_command,
    keys_written,
    more_at,
    spans_of,
)
from anchor.replica.errors import RightsChanged
from anchor.security.access_policy import Gate, current
from anchor.security.permissions import (
    ALL_KEYS,
    has_key,
    span_of_key,
    span_of_prefix,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence
    from typing import TypeVar

    from anchor.api.auth.certificate_monitor import Certificate
    from anchor.api.auth.ownership import Request
    from anchor.api.store import Backup, Entries, Membership, Store
    from anchor.etcd.store import Watches
    from anchor.fsm import (
        Ending,
        KeyRange,
        KeyValue,
        KnownSession,
        Result,
        SessionResult,
        Span,
    )
    from anchor.node.consistency import Consistency
    from anchor.node.events import Events
    from anchor.node.monitoring.health import Check
    from anchor.node.monitoring.metrics import Family
    from anchor.node.reads.context import ReadContext
    from anchor.node.reads.listing import KeyPage, LockPage
    from anchor.security.access_policy import AccessRecords, Policy

    _T = TypeVar("_T")
    _Authorized = TypeVar("_Authorized")

# Bound once, because on the hot path the attribute lookup costs as much as the call.
_who_asks = current.get

_BY_CONDITION = ", which its condition requires"
_BY_TRANSACTION = ", which this transaction requires"


def judged(
    store: Store,
    policy: Policy,
    timeout_seconds: float,
    certificate: Certificate | None = None,
) -> JudgedStore:
    """Wrap a store in authorization, and add the certificate to its status and metrics."""

    def is_other_member(node_id: str) -> bool:
        return node_id != store.member_id and node_id in member_ids(store)

    gate = Gate(store.access_records, policy, is_other_member)
    judge = Judge(store, gate, timeout_seconds)
    return JudgedStore(
        store, judge, Registrar(store, gate, timeout_seconds, judge.audit), certificate
    )


class JudgedStore:
    """An :class:`anchor.api.store.Store` that enforces the current caller's permissions."""

    def __init__(
        self,
        store: Store,
        judge: Judge,
        registrar: Registrar,
        certificate: Certificate | None = None,
    ) -> None:
        self._certificate = certificate
        self._store = self.node = store
        self.registrar = registrar
        self.judge = self._judge = judge
        self._records = judge.gate.records
        self._read, self._write = store.read, store.write  # bound once for the hot path
        self._judged_watches = JudgedWatches(store, judge)
        self._owners = Owners(store, judge)

    # ----------------------------------------------------------------- reads

    def read(self, key: bytes, consistency: Consistency, timeout_seconds: float) -> KeyValue | None:
        """Read a key. An empty key only waits for the latest state and needs no permission."""
        if not key:
            self._read(key, consistency, timeout_seconds)
            return None
        # Hot path: an inlined form of ``check_reads``.
        caller, records = _who_asks(), self._records
        version = records.access_version
        if caller.version != version or not key.startswith(caller.reads):
            self._judge.check_reads(span_of_key(key))
        found = self._read(key, consistency, timeout_seconds)
        # Not ``caller.version``: a concurrent request of the same caller may have refreshed it.
        if version != records.access_version:
            self._judge.check_reads(span_of_key(key))
        return found

    def _reading(self, span: Span, read: Callable[[], _T]) -> _T:
        """Call ``read``, authorizing the key range before and, if necessary, afterwards."""
        self._judge.check_reads(span)
        version = self._records.access_version
        found = read()
        if version != self._records.access_version:
            self._judge.check_reads(span)
        return found

    def read_as_of(
        self, key: bytes, revision: int, consistency: Consistency, timeout_seconds: float
    ) -> KeyValue | None:
        return self._reading(
            span_of_key(key),
            lambda: self._store.read_as_of(key, revision, consistency, timeout_seconds),
        )

    def get_as_of(self, key: bytes, revision: int) -> KeyValue | None:
        self._judge.check_reads(span_of_key(key))
        return self._store.get_as_of(key, revision)

    def deleted_before(self, key: bytes, revision: int) -> int | None:
        self._judge.check_reads(span_of_key(key))
        return self._store.deleted_before(key, revision)

    def get_first(self, prefix: bytes) -> bytes | None:
        """Return the first key with a prefix, if the caller may read the whole prefix.

        A caller with only write permission gets the prefix itself in place of the key's name.
        """
        rights, span = self._judge.rights(), span_of_prefix(prefix)
        if rights is not None and rights.may_write(span) and not rights.may_read(span):
            return None if self._store.get_first(prefix) is None else prefix
        self._judge.check_reads(span)
        return self._store.get_first(prefix)

    def between(
        self, span: Span, revision: int, context: ReadContext
    ) -> Iterable[tuple[bytes, bytes]]:
        self._judge.check_reads(span)
        return self._store.between(span, revision, context)

    def replaced_at(self, revision: int) -> list[tuple[bytes, bytes | None]]:
        """Return what a revision replaced, omitting values that the caller may not read."""
        rights = self._judge.rights()
        reads = () if rights is None else rights.reads
        return [
            (key, before if has_key(reads, key) else None)
            for key, before in self._store.replaced_at(revision)
        ]

    def keys(
        self,
        asked: KeyRange,
        limit: int,
        consistency: Consistency,
        timeout_seconds: float,
        revision: int = 0,
    ) -> KeyPage:
        return self._reading(
            span_of_prefix(asked.prefix),
            lambda: self._store.keys(asked, limit, consistency, timeout_seconds, revision),
        )

    def locks(
        self, asked: KeyRange, limit: int, consistency: Consistency, timeout_seconds: float
    ) -> LockPage:
        return self._reading(
            span_of_prefix(asked.prefix),
            lambda: self._store.locks(asked, limit, consistency, timeout_seconds),
        )

    def entries(
        self, prefix: bytes, consistency: Consistency, timeout_seconds: float, revision: int = 0
    ) -> Entries:
        return self._reading(
            span_of_prefix(prefix),
            lambda: self._store.entries(prefix, consistency, timeout_seconds, revision),
        )

    def backup(self, consistency: Consistency, timeout_seconds: float) -> Backup:
        """Start a backup. It contains all keys and token hashes, so it needs an administrator."""
        self._judge.check_administers()
        return self._store.backup(consistency, timeout_seconds)

    # ----------------------------------------------------------------- writes

    def write(
        self, command: bytes, key: bytes | None, timeout_seconds: float
    ) -> Result | SessionResult:
        """Apply a write to ``key``, or another command if ``key`` is None."""
        if key is None:
            return self._writing(
                partial(self._judged_command, command),
                lambda checked: self._write(checked, None, timeout_seconds),
                timeout_seconds,
            )
        caller = _who_asks()
        may_write = caller.version == self._records.access_version and key.startswith(caller.writes)
        says_no_more = len(command) == 2 + command[1]  # recognizes only short commands
        if may_write and (says_no_more or self._owners.knows(caller, command[more_at(command) :])):
            try:
                return self._write(command, key, timeout_seconds)
            except RightsChanged:
                self._judge.catch_up()
        return self._writing(
            partial(self._judged_write, command, key),
            lambda checked: self._write(checked, key, timeout_seconds),
            timeout_seconds,
        )

    def _judged_write(self, command: bytes, key: bytes, request: Request) -> bytes:
        """Return the write as the caller may apply it; raises NodeError if it is denied."""
        self._judge.check_writes(span_of_key(key))
        if not self._judge.may_read(key):
            condition, *_ = decode_more(command[more_at(command) :])
            if condition is not None:
                self._judge.check_reads(span_of_key(key), why=_BY_CONDITION)
        return request.of_write(command)

    def _writing(
        self,
        authorize: Callable[[Request], _Authorized],
        write: Callable[[_Authorized], _T],
        timeout_seconds: float,
    ) -> _T:
        """Authorize and write, retrying until the timeout if this node's state was stale.

        The state was stale if permissions changed during the write, or if a session named only by
        its number exists here but not when the write is applied: it has expired, and the number may
        have been reused.

        Raises ``RightsChanged`` if permissions keep changing faster than a write reaches the
        leader.
        """
        ends = time.monotonic() + timeout_seconds
        while True:
            version, request = self._records.access_version, self._owners.request()
            checked = authorize(request)
            if version != self._records.access_version:  # some checks used older permissions
                continue
            try:
                done = write(checked)
            except RightsChanged:
                if time.monotonic() >= ends:
                    raise
            else:
                was_behind = request.knew_by_number and names_no_session(done)
                if not was_behind or time.monotonic() >= ends:
                    return done
            self._judge.catch_up()

    def write_all(self, commands: list[bytes], timeout_seconds: float) -> int:
        def authorize_all(request: Request) -> list[bytes]:
            rights = self._judge.rights()
            if rights is None or rights.writes != (ALL_KEYS,):
                self._judge.check_writes(*map(span_of_key, keys_written(commands)))
            return [*map(request.of_write, commands)]

        return self._writing(
            authorize_all,
            lambda checked: self._store.write_all(checked, timeout_seconds),
            timeout_seconds,
        )

    def transact(
        self, command: bytes, keys: frozenset[bytes] | None, timeout_seconds: float
    ) -> Result | SessionResult:
        return self._writing(
            partial(self._judged_command, command),
            lambda checked: self._store.transact(checked, keys, timeout_seconds),
            timeout_seconds,
        )

    def _judged_command(self, encoded: bytes, request: Request) -> bytes:
        """Return any other command as the caller may apply it; raises NodeError if denied."""
        command, rights = decode_command(encoded), self._judge.rights()
        if command == Compact():  # only enables revisions and compacts nothing
            return encoded
        if rights is None:
            self._judge.check_known()
        if isinstance(command, Transaction):
            reads, writes = spans_of(command)
            self._judge.check_writes(*writes)
            self._judge.check_reads(*reads, why=_BY_TRANSACTION)
        elif not isinstance(command, OpenSession | CloseSession | KeepAlive):
            self._judge.check_administers()
        checked = request.of(command)
        return encoded if checked == command else encode_command(checked)

    # ----------------------------------------------------------------- sessions, watches

    def session(self, number: int) -> KnownSession | None:
        return self._store.session(number)

    def sessions(self) -> list[KnownSession]:
        return [each for each in self._store.sessions() if self._owners.is_seen(each)]

    def keys_of_session(self, session: bytes) -> list[bytes]:
        """Return the keys if the caller owns the session or may read all of them."""
        held = self._store.keys_of_session(session)
        if not self._owners.owns(session):
            self._judge.check_reads(*map(span_of_key, held))
        return held

    @property
    def watches(self) -> Watches:
        return self._judged_watches

    @property
    def access_records(self) -> AccessRecords:
        return self._store.access_records

    @property
    def when_rights_change(self) -> list[Callable[[], None]]:
        return self._store.when_rights_change

    # ----------------------------------------------------------------- authorized per route

    @property
    def membership(self) -> Membership:
        return self._store.membership

    @property
    def events(self) -> Events:
        return self._store.events

    def status(self) -> Mapping[str, object]:
        more = {} if self._certificate is None else self._certificate.status()
        return {**self._store.status(), **more}

    def health(self) -> Sequence[Check]:
        """Return the health checks. Reasons name members, so unknown callers do not get them."""
        checks = self._store.health()
        if self._judge.rights() is not None:
            return checks
        return [
            each._replace(reason="ok" if each.passed else f"{each.name} is not ok")
            for each in checks
        ]

    def figures(self) -> Sequence[Family]:
        more = () if self._certificate is None else self._certificate.figures()
        return [*self._store.figures(), *more]

    def stop(self, grace_seconds: float) -> None:
        self._store.stop(grace_seconds)

    # ----------------------------------------------------------------- unrestricted

    @property
    def member_id(self) -> str:
        return self._store.member_id

    @property
    def cluster_id(self) -> str:
        return self._store.cluster_id

    @property
    def leader_id(self) -> str | None:
        return self._store.leader_id

    @property
    def term(self) -> int:
        return self._store.term

    @property
    def applied_index(self) -> int:
        return self._store.applied_index

    @property
    def revision(self) -> int:
        return self._store.revision

    @property
    def compacted(self) -> int:
        return self._store.compacted

    @property
    def speaks_history(self) -> bool:
        return self._store.speaks_history

    @property
    def speaks_sessions(self) -> bool:
        return self._store.speaks_sessions

    @property
    def election_timeout_seconds(self) -> float:
        return self._store.election_timeout_seconds

    def remembers(self, revision: int) -> bool:
        return self._store.remembers(revision)

    def seconds_left(self, ending: Ending) -> float:
        return self._store.seconds_left(ending)
