"""Executes log entries against staged state, without changing the store.

Each entry sees the effects of earlier ones. Only sessions are modified in place, so a caller that
discards the staged entries must call ``Sessions.undo``.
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

# hashlib releases the GIL for larger inputs. Reacquiring it from a busy thread takes longer than
# hashing hundreds of chunks of this size.
HASHED_BYTES = 2047

# Expiry runs in the first entry of each second of the clock, and in later ones if work remains.
EXPIRY_MS = 1000


# From this many writes on, all keys are fetched in one lookup. For fewer it does not pay: the
# RocksDB binding releases the GIL, and reacquiring it from a busy thread may take milliseconds.
MANY_WRITES = 250


class EntryKind(IntEnum):
    """Entry types, with the same numbers as in the Raft log."""

    NOOP = 0
    COMMAND = 1
    CONFIGURATION = 2


class AppliedEntry(Protocol):
    """A committed log entry, such as ``raft.Entry``."""

    @property
    def index(self) -> int:
        """The log index."""
        ...

    @property
    def term(self) -> int:
        """The term of the leader that appended the entry."""
        ...

    @property
    def kind(self) -> int:
        """An EntryKind value."""
        ...

    @property
    def payload(self) -> bytes:
        """A batch, a configuration or empty, depending on ``kind``."""
        ...


class BatchOutcome(NamedTuple):
    """The results of a batch. They are kept as plain tuples, since most members never read them."""

    origin: int
    number: int
    did: Sequence[ResultFields | SessionResult]
    replayed: bool

    @property
    def revision(self) -> int:
        """The revision after the batch's last write; 0 if revisions are disabled."""
        writes = (each for each in reversed(self.did) if not isinstance(each, SessionResult))
        return next((revision for _, _, _, _, revision, _ in writes), 0)

    def first_impossible(self) -> tuple[int, int] | None:
        """Return the position and reason of the first aborted command, or None."""
        impossible = Status.IMPOSSIBLE << 1
        for place, each in enumerate(self.did):
            if len(each) > 4 and each[0] == impossible:
                return place, each[3]
        return None

    @property
    def results(self) -> list[Result | SessionResult]:
        """One result per command, in order. Empty if the batch was ``replayed``."""
        return [each if isinstance(each, SessionResult) else result_of(each) for each in self.did]


class Draft:
    """The effects of entries that have been executed but not yet written to the store."""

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
        self.access_version: int | None = None  # set if an entry contained SetAccess
        self.digests: list[tuple[int, bytes]] = []
        self.entries: list[AppliedEntry] = []
        self.payload_bytes = 0  # total over all entries
        self.outcomes: list[BatchOutcome | None] = []

    def extend(self, entries: Sequence[AppliedEntry]) -> None:
        """Execute more entries."""
        for entry in entries:
            self.history.complete()
            self.outcomes.append(self._apply(entry))
            self.entries.append(entry)
            self.payload_bytes += len(entry.payload)

    def begins(self, entries: Sequence[AppliedEntry]) -> bool:
        """Return whether the staged entries are a prefix of ``entries``."""
        return self.entries == list(entries[: len(self.entries)])

    @property
    def applied(self) -> Applied:
        """The applied state after the staged entries."""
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
        """Return all store changes except the session records and the applied state."""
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
                f"but the previous entry is of term {self.applied_term}"
            )

    def _apply_batch(self, entry: AppliedEntry, trace: list[bytes]) -> BatchOutcome:
        index = entry.index
        try:
            batch = decode_batch(entry.payload)
        except MalformedPayloadError as error:
            raise MalformedPayloadError(f"entry {index}: {error}") from None
        origin, number, clock_ms, writes, others, *_ = batch
        before_ms = self._clock_ms
        self._clock_ms = max(before_ms, clock_ms)  # the clock never goes back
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
        """The state of the TTL queue after the staged entries."""
        return self._values.line

    @property
    def _ending(self) -> KeysThatEnd:
        return KeysThatEnd(self._values, self.sessions)

    def _end_what_is_due(self, context: EntryContext) -> None:
        clock_ms = context.clock_ms
        if self._values.revision:
            self.has_more_to_end = self._ending.end(clock_ms - clock_ms % EXPIRY_MS, context)
        else:  # without revisions, behave like the first release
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
        """Execute a command of any type. ``position`` is its index in the batch."""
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
        # the first release requires the token
        if command.token == ANY_TOKEN and self._values.revision:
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
        """Return whether the batch has not been applied before, and record it as applied."""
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
        """Extend the digest's hash chain with the entry and its effects."""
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
