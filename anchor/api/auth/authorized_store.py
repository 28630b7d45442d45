"""The store as its callers may use it: each call is judged by who asks, whichever door it came by.

It stands between all routes and the node, so none can read or write a key past it. Who asks is
:data:`anchor.security.access_policy.current`.

- A read is judged before it waits for the newest state, and once more behind that, if rights have
  changed meanwhile.
- A write is judged here by the rights that this node knows. If the leader knows newer ones, it is
  sent back (:mod:`anchor.replica.auth_revision`), and judged again.
- What happens only if a key is as expected tells how it is. So who may not read it may not ask for
  that, nor is told anything of what was there before.
- Which sessions a write may use is judged with it: :mod:`anchor.api.auth.ownership`.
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
    _Judged = TypeVar("_Judged")

# Each request comes by these: to look them up anew takes as long as to use them.
_who_asks = current.get

_BY_CONDITION = ", as its condition does"
_BY_TRANSACTION = ", as this transaction does"


def judged(
    store: Store,
    policy: Policy,
    timeout_seconds: float,
    certificate: Certificate | None = None,
) -> JudgedStore:
    """Put a judge before a store, and say besides what there is to see of its certificate."""

    def is_other_member(node_id: str) -> bool:
        return node_id != store.member_id and node_id in member_ids(store)

    gate = Gate(store.access_records, policy, is_other_member)
    judge = Judge(store, gate, timeout_seconds)
    return JudgedStore(
        store, judge, Registrar(store, gate, timeout_seconds, judge.audit), certificate
    )


class JudgedStore:
    """An :class:`anchor.api.store.Store` that does for each caller what that one may do."""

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
        self._read, self._write = store.read, store.write  # each request comes by here
        self._judged_watches = JudgedWatches(store, judge)
        self._owners = Owners(store, judge)

    # ----------------------------------------------------------------- reads

    def read(self, key: bytes, consistency: Consistency, timeout_seconds: float) -> KeyValue | None:
        """Read a key. With none this waits for the newest state, which anybody may."""
        if not key:
            self._read(key, consistency, timeout_seconds)
            return None
        # This is on the way of most requests: it does what ``check_reads`` does.
        caller, records = _who_asks(), self._records
        version = records.access_version
        if caller.version != version or not key.startswith(caller.reads):
            self._judge.check_reads(span_of_key(key))
        found = self._read(key, consistency, timeout_seconds)
        if version != records.access_version:  # the caller's may be new: others ask as the same one
            self._judge.check_reads(span_of_key(key))
        return found

    def _reading(self, span: Span, read: Callable[[], _T]) -> _T:
        """Read what has this span, judged before and behind."""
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
        """Give the first key below a prefix to who may read all of them.

        Who may only delete them is told whether there is one: by the prefix, in place of its name.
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
        """Say what a change has replaced: the values only to who may read them."""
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
        """Begin a backup: it has all keys, and the hashes of all tokens."""
        self._judge.check_administers()
        return self._store.backup(consistency, timeout_seconds)

    # ----------------------------------------------------------------- writes

    def write(
        self, command: bytes, key: bytes | None, timeout_seconds: float
    ) -> Result | SessionResult:
        """Have a write of this key applied, or a command about no key."""
        if key is None:
            return self._writing(
                partial(self._judged_command, command),
                lambda judged: self._write(judged, None, timeout_seconds),
                timeout_seconds,
            )
        caller = _who_asks()
        may_write = caller.version == self._records.access_version and key.startswith(caller.writes)
        says_no_more = len(command) == 2 + command[1]  # than its value: so it is with short ones
        if may_write and (says_no_more or self._owners.knows(caller, command[more_at(command) :])):
            try:
                return self._write(command, key, timeout_seconds)
            except RightsChanged:
                self._judge.catch_up()
        return self._writing(
            partial(self._judged_write, command, key),
            lambda judged: self._write(judged, key, timeout_seconds),
            timeout_seconds,
        )

    def _judged_write(self, command: bytes, key: bytes, request: Request) -> bytes:
        """Give a write as who asks may have it done; raises a NodeError if that one may not."""
        self._judge.check_writes(span_of_key(key))
        if not self._judge.may_read(key):
            condition, *_ = decode_more(command[more_at(command) :])
            if condition is not None:
                self._judge.check_reads(span_of_key(key), why=_BY_CONDITION)
        return request.of_write(command)

    def _writing(
        self,
        judge: Callable[[Request], _Judged],
        write: Callable[[_Judged], _T],
        timeout_seconds: float,
    ) -> _T:
        """Write what was judged: once more if this node was behind, while there is time.

        Rights have changed on the way then; or there is no session with a number that was named,
        though there is one here: it has ended, and the number may be another's.

        Raises RightsChanged if they go on to change faster than a write gets to the leader.
        """
        ends = time.monotonic() + timeout_seconds
        while True:
            version, request = self._records.access_version, self._owners.request()
            judged = judge(request)
            if version != self._records.access_version:  # a part has older rights
                continue
            try:
                done = write(judged)
            except RightsChanged:
                if time.monotonic() >= ends:
                    raise
            else:
                was_behind = request.knew_by_number and names_no_session(done)
                if not was_behind or time.monotonic() >= ends:
                    return done
            self._judge.catch_up()

    def write_all(self, commands: list[bytes], timeout_seconds: float) -> int:
        def judged(request: Request) -> list[bytes]:
            rights = self._judge.rights()
            if rights is None or rights.writes != (ALL_KEYS,):
                self._judge.check_writes(*map(span_of_key, keys_written(commands)))
            return [*map(request.of_write, commands)]

        return self._writing(
            judged,
            lambda judged: self._store.write_all(judged, timeout_seconds),
            timeout_seconds,
        )

    def transact(
        self, command: bytes, keys: frozenset[bytes] | None, timeout_seconds: float
    ) -> Result | SessionResult:
        return self._writing(
            partial(self._judged_command, command),
            lambda judged: self._store.transact(judged, keys, timeout_seconds),
            timeout_seconds,
        )

    def _judged_command(self, encoded: bytes, request: Request) -> bytes:
        """Do the same with any other command."""
        command, rights = decode_command(encoded), self._judge.rights()
        if command == Compact():  # it has changes counted, and forgets none
            return encoded
        if rights is None:
            self._judge.check_known()
        if isinstance(command, Transaction):
            reads, writes = spans_of(command)
            self._judge.check_writes(*writes)
            self._judge.check_reads(*reads, why=_BY_TRANSACTION)
        elif not isinstance(command, OpenSession | CloseSession | KeepAlive):
            self._judge.check_administers()
        judged = request.of(command)
        return encoded if judged == command else encode_command(judged)

    # ----------------------------------------------------------------- sessions, watches

    def session(self, number: int) -> KnownSession | None:
        return self._store.session(number)

    def sessions(self) -> list[KnownSession]:
        return [each for each in self._store.sessions() if self._owners.is_seen(each)]

    def keys_of_session(self, session: bytes) -> list[bytes]:
        """Give them to the session's owner, who knows them, or to who may read them all."""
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

    # ----------------------------------------------------------------- what its routes judge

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
        """Say why only to who is known: everybody may ask, and reasons name members."""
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

    # ----------------------------------------------------------------- what all answers say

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
