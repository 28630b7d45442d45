"""What entries do, worked out before anything is changed.

Each entry sees what those before it did. Sessions alone change in place: whoever drops a draft has
them undone.
"""

from __future__ import annotations

from enum import IntEnum
from hashlib import blake2b
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypeVar

from anchor.fsm.apply.auth_records import set_access
from anchor.fsm.apply.context import EntryContext
from anchor.fsm.apply.expiry import KeysThatEnd
from anchor.fsm.apply.history import HistoryDraft
from anchor.fsm.apply.idempotency import KeysDraft, RememberedKeys
from anchor.fsm.apply.kv import ValuesDraft
from anchor.fsm.apply.txn import Transactions
from anchor.fsm.commands import (
    ANY_TOKEN,
    ByKey,
    CloseSession,
    Command,
    Compact,
    InSession,
    KeepAlive,
    Leap,
    OpenSession,
    Result,
    ResultFields,
    SessionResult,
    SetAccess,
    Status,
    Write,
    WriteFields,
    named_write,
    result_of,
)
from anchor.fsm.encoding import records
from anchor.fsm.encoding.commands import decode_batch
from anchor.fsm.encoding.records import Applied, Origin
from anchor.fsm.errors import FsmError, MalformedPayloadError, OutOfOrderError
from anchor.fsm.transaction import Transaction

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.fsm.apply.expiry import Line
    from anchor.fsm.apply.sessions import Sessions
    from anchor.fsm.write_buffer import Unwritten

_Once = TypeVar("_Once", Write, Transaction)

ORIGINS_KEPT = 256

# With a larger piece hashlib lets go of the GIL, and to get it back from a busy thread takes longer
# than to hash hundreds of them.
HASHED_BYTES = 2047

# What has run out ends with the first entry of each second of the clock, or the next ones.
EXPIRY_MS = 1000


# So many writes look all their keys up at once. For fewer it would not pay: RocksDB's binding lets
# go of the GIL meanwhile, and to get it back from a busy thread may take milliseconds.
MANY_WRITES = 250


class EntryKind(IntEnum):
    """The kinds of entries, by the same numbers as the log's own."""

    NOOP = 0
    COMMAND = 1
    CONFIGURATION = 2


class AppliedEntry(Protocol):
    """A committed log entry (``raft.Entry`` is one)."""

    @property
    def index(self) -> int:
        """Its place in the log."""
        ...

    @property
    def term(self) -> int:
        """The term of the leader that appended it."""
        ...

    @property
    def kind(self) -> int:
        """One of EntryKind's numbers."""
        ...

    @property
    def payload(self) -> bytes:
        """A batch, a configuration or nothing: its kind says which."""
        ...


class BatchOutcome(NamedTuple):
    """What a batch did. ``did`` has its results as fields: most members never look at them."""

    origin: int
    number: int
    did: Sequence[ResultFields | SessionResult]
    replayed: bool

    @property
    def revision(self) -> int:
        """That of the last write, or of the state then; 0 if none are counted."""
        writes = (each for each in reversed(self.did) if not isinstance(each, SessionResult))
        return next((revision for _, _, _, _, revision, _ in writes), 0)

    def first_impossible(self) -> tuple[int, int] | None:
        """Give the place of the first that could not be done, and why; None if all were."""
        impossible = Status.IMPOSSIBLE << 1
        for place, each in enumerate(self.did):
            if len(each) > 4 and each[0] == impossible:
                return place, each[3]
        return None

    @property
    def results(self) -> list[Result | SessionResult]:
        """A result for each command, in order; none if it was ``replayed``."""
        return [each if isinstance(each, SessionResult) else result_of(each) for each in self.did]


class Draft:
    """The changes that some entries make, before anything is changed."""

    def __init__(
        self,
        store: Unwritten,
        applied: Applied,
        origins: dict[int, Origin],
        sessions: Sessions,
        ends: tuple[RememberedKeys, Line, bool],
    ) -> None:
        keys, line, self.has_more_to_end = ends
        self._known_origins = origins
        self._values = ValuesDraft(store, applied.revision, line, sessions)
        self._changes = self._values.changes
        self.applied_index, self.applied_term, self.digest = applied[:3]
        self._clock_ms, self._grace = applied.clock_ms, applied.grace
        self.origins: dict[int, Origin] | None = None
        self.sessions = sessions
        self.keys = KeysDraft(keys, self._values, store.iterate)
        self.history = HistoryDraft(applied, self._values)
        self._transactions = Transactions(self._values, self.history, sessions)
        self.configuration: tuple[int, bytes] | None = None
        self.access_version: int | None = None  # if they tried to change it
        self.digests: list[tuple[int, bytes]] = []
        self.entries: list[AppliedEntry] = []
        self.payload_bytes = 0  # of all of them
        self.outcomes: list[BatchOutcome | None] = []

    def extend(self, entries: Sequence[AppliedEntry]) -> None:
        """Add what these do."""
        for entry in entries:
            self.history.complete()
            self.outcomes.append(self._apply(entry))
            self.entries.append(entry)
            self.payload_bytes += len(entry.payload)

    def begins(self, entries: Sequence[AppliedEntry]) -> bool:
        """Whether these are the entries that it has, and perhaps more."""
        return self.entries == list(entries[: len(self.entries)])

    @property
    def applied(self) -> Applied:
        """How far it goes, and what goes with it."""
        return Applied(
            self.applied_index,
            self.applied_term,
            self.digest,
            self._clock_ms,
            self._grace.restarted_ms,
            self.keys.count,
            self._values.revision,
            self.history.compacted,
            self.history.trimmed,
            self.history.written_bytes,
            self._grace.elected_ms,
        )

    def _apply(self, entry: AppliedEntry) -> BatchOutcome | None:
        self._check_order(entry)
        outcome: BatchOutcome | None = None
        trace: list[bytes] = []
        if entry.term != self.applied_term:
            self._grace = self._grace.after_election(self._clock_ms)
        if entry.kind == EntryKind.COMMAND:
            outcome = self._apply_batch(entry, trace)
        elif entry.kind == EntryKind.CONFIGURATION:
            self.configuration = (entry.index, entry.payload)
        elif entry.kind != EntryKind.NOOP:
            raise FsmError(
                f"entry {entry.index} is of kind {entry.kind:d}, unknown to this version"
            )
        self._advance(entry, trace)
        return outcome

    def finish(self) -> dict[bytes, bytes | None]:
        """Give all changes, but for the sessions and how far they go."""
        if self.configuration is not None:
            self._changes[records.CONFIGURATION_KEY] = records.encode_configuration(
                *self.configuration
            )
        return self._changes

    def _check_order(self, entry: AppliedEntry) -> None:
        if entry.index != self.applied_index + 1:
            raise OutOfOrderError(
                f"entry {entry.index} cannot be applied after entry {self.applied_index}"
            )
        if entry.term < self.applied_term:
            raise OutOfOrderError(
                f"entry {entry.index} is of term {entry.term}, "
                f"the one before it of {self.applied_term}"
            )

    def _apply_batch(self, entry: AppliedEntry, trace: list[bytes]) -> BatchOutcome:
        index = entry.index
        try:
            batch = decode_batch(entry.payload)
        except MalformedPayloadError as error:
            raise MalformedPayloadError(f"entry {index}: {error}") from None
        origin, number, clock_ms, writes, others, *_ = batch
        before_ms = self._clock_ms
        self._clock_ms = max(before_ms, clock_ms)  # whatever a leader says, it does not go back
        if batch.limits_grace:
            self._grace = self._grace.limited()
        context = EntryContext(index, self._clock_ms, self._grace, trace)
        if batch.revisions_by_clock:
            is_written = bool(self._known_origins if self.origins is None else self.origins)
            self.history.begin(context, batch.revisions_by_clock, is_written=is_written)
        if self._clock_ms // EXPIRY_MS != before_ms // EXPIRY_MS:
            self._end_what_is_due(context)
            self.keys.expire(context)
        elif self.has_more_to_end:
            self._end_what_is_due(context)
        replayed = not self._is_new(origin, number, index)
        did: list[ResultFields | SessionResult] = []
        if not replayed:
            did = self._do_writes(writes, context)
            for place, command in enumerate(others, len(writes)):
                did.append(self._do(command, place, context))
        self.history.add(context, len(entry.payload), keeps=not batch.keeps_no_past)
        trace.append(b"r" if replayed else b"a")
        return BatchOutcome(origin, number, did, replayed)

    @property
    def line(self) -> Line:
        """What is known of the keys that end by themselves."""
        return self._values.line

    @property
    def _ending(self) -> KeysThatEnd:
        return KeysThatEnd(self._values, self.sessions)

    def _end_what_is_due(self, context: EntryContext) -> None:
        clock_ms = context.clock_ms
        if self._values.revision:
            self.has_more_to_end = self._ending.end(clock_ms - clock_ms % EXPIRY_MS, context)
        else:  # as the released version has it
            for called in self.sessions.due(clock_ms, context.grace):
                self.sessions.end(called, context)

    def _do_writes(
        self, writes: Sequence[WriteFields], context: EntryContext
    ) -> list[ResultFields | SessionResult]:
        if len(writes) >= MANY_WRITES and not any(write[3] for write in writes):
            return [*self._values.write_many(writes, context)]
        did: list[ResultFields | SessionResult] = []
        values, write_in_session = self._values, self.sessions.write
        for write in writes:
            once = write[3]
            if once is None:
                did.append(values.write(write, context))
            elif isinstance(once, InSession):
                did.append(write_in_session(write, once, values.write, context))
            elif isinstance(once, ByKey):
                did.append(self.keys.write(write, once, values.write, context))
            else:
                renewed = values.renew(write, once, context)
                did.append(renewed or self._ending.write(named_write(write), context))
        return did

    def _do(
        self, command: Command, place: int, context: EntryContext
    ) -> ResultFields | SessionResult:
        """Do one command of any kind, which has this place in its batch."""
        if isinstance(command, Write):
            if command.ends is None:
                return self._do_writes([command[:4]], context)[0]
            return self._do_once(command, self._ending.write, context)
        if isinstance(command, Transaction):
            return self._do_once(command, self._transactions.write, context)
        if isinstance(command, Compact | Leap | SetAccess):
            return self._do_rare(command, context)
        if isinstance(command, OpenSession):
            return self.sessions.open(command, place, context)
        return self._use_session(command, context)

    def _do_rare(self, command: Compact | Leap | SetAccess, context: EntryContext) -> ResultFields:
        if not isinstance(command, SetAccess):
            return self.history.do(command, context)
        did = set_access(command, self._values, context)
        self.access_version = did[3]
        return did

    def _use_session(
        self, command: KeepAlive | CloseSession, context: EntryContext
    ) -> SessionResult:
        if command.token == ANY_TOKEN and self._values.revision:  # the released version finds none
            command = self.sessions.with_token(command)
        if isinstance(command, CloseSession):
            return self._ending.close(command, context)
        return self.sessions.keep_alive(command, context)

    def _do_once(
        self,
        command: _Once,
        do: Callable[[_Once, EntryContext], ResultFields],
        context: EntryContext,
    ) -> ResultFields:
        once = command.once
        if once is None:
            return do(command, context)
        if isinstance(once, InSession):
            return self.sessions.write(command, once, do, context)
        return self.keys.write(command, once, do, context)

    def _is_new(self, origin: int, number: int, index: int) -> bool:
        """Whether this batch was not applied before; if so, remember that it is now."""
        if not origin:
            return True
        origins = self._known_origins if self.origins is None else self.origins
        seen = origins.get(origin)
        if seen is not None and number <= seen.number:
            return False
        if self.origins is None:
            origins = self.origins = origins.copy()
        origins.pop(origin, None)
        origins[origin] = Origin(number, index)
        self._changes[_origin_key(origin)] = records.encode_origin(origins[origin])
        if len(origins) > ORIGINS_KEPT:
            oldest = next(iter(origins))
            del origins[oldest]
            self._changes[_origin_key(oldest)] = None
        return True

    def _advance(self, entry: AppliedEntry, trace: Sequence[bytes]) -> None:
        """Extend the digest's chain by the entry and by what it did."""
        chain = blake2b(self.digest, digest_size=records.DIGEST_BYTES)
        head = b"%d %d %d %d " % (entry.index, entry.term, entry.kind, len(entry.payload))
        content = b"".join((head, entry.payload, *trace))
        for start in range(0, len(content), HASHED_BYTES):
            chain.update(content[start : start + HASHED_BYTES])
        self.digest = chain.digest()
        self.digests.append((entry.index, self.digest))
        self.applied_index, self.applied_term = entry.index, entry.term


def _origin_key(origin: int) -> bytes:
    return records.ORIGIN_PREFIX + origin.to_bytes(8, "big")
