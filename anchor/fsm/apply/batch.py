"""Executes log entries against staged state, without changing the store.

Each entry sees the effects of earlier ones. Only sessions are modified in place, so a caller that
discards the staged entries must call ``Sessions.undo``.

The digest of the state is a hash chain over all applied entries and their effects. Every member
hashes every byte that is written. Since protocol 5 the hash is SHA-256, which current x86 and ARM
processors compute in hardware, in about half the time of the earlier BLAKE2b. Since protocol 7 the
leader flags large batches, and the chain takes their XXH3-128 hash instead of their bytes. That
hash is not cryptographic, but the digest detects faults, not attacks. The flag is part of the
entry, so replaying a log or an archive needs no other state.
"""

from __future__ import annotations

from enum import IntEnum
from functools import cached_property
from hashlib import blake2b, sha256
from typing import TYPE_CHECKING, NamedTuple, Protocol

from xxhash import xxh3_128

from anchor.fsm.apply.access import set_access
from anchor.fsm.apply.context import EntryContext, Grace
from anchor.fsm.apply.expiry import ExpiringKeys
from anchor.fsm.apply.history import StagedHistory
from anchor.fsm.apply.idempotency import IdempotencySummary, StagedIdempotencyKeys
from anchor.fsm.apply.kv import StagedKv
from anchor.fsm.apply.txn import TransactionExecutor
from anchor.fsm.attribution import has_several_authors
from anchor.fsm.commands import (
    ANY_TOKEN,
    RESULT_FLAGS,
    RESULT_REVISION,
    RESULT_VERSION,
    BumpRevision,
    CloseSession,
    Command,
    Compact,
    KeepAlive,
    OpenSession,
    Result,
    ResultFields,
    SessionResult,
    SetAccess,
    Status,
    Write,
    WriteFields,
    result_from_fields,
    write_from_fields,
)
from anchor.fsm.encoding import records
from anchor.fsm.encoding.batches import Batch, decode_batch
from anchor.fsm.encoding.records import (
    DIGEST_BYTES,
    AppliedState,
    Origin,
)
from anchor.fsm.errors import FsmError, MalformedPayloadError, OutOfOrderError
from anchor.fsm.mvcc.revision_bump import unused_mod_index
from anchor.fsm.transaction import Transaction
from anchor.fsm.write_options import IdempotencyKey, SessionSequence

if TYPE_CHECKING:
    from collections.abc import Sequence

    from anchor.fsm.apply.expiry_index import TtlQueueHead
    from anchor.fsm.apply.sessions import Execute, Sessions
    from anchor.fsm.mvcc.revocations import Revocations
    from anchor.fsm.write_buffer import WriteBuffer


MAX_ORIGINS = 256

# Expiry runs in the first entry of each second of the clock, and in later ones if work remains.
EXPIRY_INTERVAL_MS = 1000


# From this many writes on, all keys are fetched in one lookup. For fewer it does not pay: the
# RocksDB binding releases the GIL, and reacquiring it from a busy thread may take milliseconds.
MIN_BULK_WRITES = 250


class EntryKind(IntEnum):
    """Entry types, with the same numbers as in the Raft log."""

    NOOP = 0
    COMMAND = 1
    CONFIGURATION = 2


class AppliedEntry(Protocol):
    """A committed log entry, such as ``raft.Entry``."""

    index: int
    term: int
    payload: bytes  # a batch, a configuration or empty, depending on ``kind``

    @property
    def kind(self) -> int:
        """An EntryKind value."""


class BatchOutcome(NamedTuple):
    """The results of a batch. They are kept as plain tuples, since most members never read them."""

    origin: int
    number: int
    raw_results: Sequence[ResultFields | SessionResult]
    replayed: bool

    @property
    def revision(self) -> int:
        """The revision after the batch's last write; 0 if revisions are disabled."""
        writes = (raw for raw in reversed(self.raw_results) if not isinstance(raw, SessionResult))
        return next((revision for _, _, _, _, revision, _ in writes), 0)

    def first_aborted(self) -> tuple[int, int] | None:
        """Return the position and reason of the first aborted command, or None."""
        aborted = Status.ABORTED << 1
        for position, result in enumerate(self.raw_results):
            if len(result) > RESULT_REVISION and result[RESULT_FLAGS] == aborted:
                return position, result[RESULT_VERSION]
        return None

    @property
    def results(self) -> list[Result | SessionResult]:
        """One result per command, in order. Empty if the batch was ``replayed``."""
        return [
            result if isinstance(result, SessionResult) else result_from_fields(result)
            for result in self.raw_results
        ]


class StagedEntries:
    """The effects of entries that have been executed but not yet written to the store."""

    def __init__(
        self,
        store: WriteBuffer,
        applied: AppliedState,
        origins: dict[int, Origin],
        sessions: Sessions,
        expiry_state: tuple[IdempotencySummary, TtlQueueHead, Grace, bool, Revocations],
    ) -> None:
        self._known_keys, ttl_queue, self.grace, self.has_more_to_expire, revocations = expiry_state
        self._store = store
        self.origins = self._known_origins = origins  # copied before the first change
        self._kv = StagedKv(store, applied.revision, ttl_queue, sessions, revocations)
        self.changes = self._kv.changes  # all but the sessions, the origins and the applied state
        self.applied_index, self.applied_term, self.digest = applied[:3]
        self._clock_ms = applied.clock_ms
        self.sessions = sessions
        self._staged_keys: StagedIdempotencyKeys | None = None  # Most entries do not need them.
        self.history = self._new_history(applied)
        self.configuration: tuple[int, bytes] | None = None
        self.access_version: int | None = None  # set if an entry contained SetAccess
        self.digests: list[tuple[int, bytes]] = []
        self.entries: list[AppliedEntry] = []
        self.payload_bytes = 0  # total over all entries
        self.outcomes: list[BatchOutcome | None] = []

    def _new_history(self, applied: AppliedState) -> StagedHistory:
        return StagedHistory(applied, self._kv)

    def is_prefix_of(self, entries: Sequence[AppliedEntry]) -> bool:
        """Return whether the staged entries are a prefix of ``entries``."""
        return self.entries == list(entries[: len(self.entries)])

    @property
    def applied(self) -> AppliedState:
        """The applied state after the staged entries."""
        return AppliedState(
            self.applied_index,
            self.applied_term,
            self.digest,
            self._clock_ms,
            self.grace.restarted_ms,
            self.idempotency_summary.key_count,
            self._kv.revision,
            self.history.compacted,
            self.history.trimmed,
            self.history.written_bytes,
            self.grace.elected_ms,
            self.history.time_us,
            self.history.time_clock_ms,
            self.history.run_after,
            self.history.expiring_since,
        )

    def append(self, entry: AppliedEntry) -> None:
        """Execute the next entry."""
        self.history.complete()
        self._check_order(entry)
        outcome: BatchOutcome | None = None
        trace: list[bytes] = []
        content = entry.payload
        if entry.term != self.applied_term:
            self.grace = self.grace.after_election(self._clock_ms)
        if entry.kind == EntryKind.COMMAND:
            batch = _batch_of(entry)
            outcome = self._apply_batch(entry, batch, trace)
            if batch.fast_digest:
                content = fast_hash(content)
        elif entry.kind == EntryKind.CONFIGURATION:
            self.configuration = (entry.index, entry.payload)
            record = records.encode_configuration(entry.index, entry.payload)
            self.changes[records.CONFIGURATION_KEY] = record
        elif entry.kind != EntryKind.NOOP:
            raise FsmError(f"entry {entry.index} has unknown kind {entry.kind:d}")
        self._advance_digest(entry, content, trace)
        self.outcomes.append(outcome)
        self.entries.append(entry)
        self.payload_bytes += len(entry.payload)

    def _check_order(self, entry: AppliedEntry) -> None:
        if entry.index != self.applied_index + 1:
            raise OutOfOrderError(f"entry {entry.index} cannot follow entry {self.applied_index}")
        if entry.term < self.applied_term:
            message = f"entry {entry.index} of term {entry.term} follows term {self.applied_term}"
            raise OutOfOrderError(message)

    def _apply_batch(self, entry: AppliedEntry, batch: Batch, trace: list[bytes]) -> BatchOutcome:
        index = entry.index
        origin, number, clock_ms = batch.origin, batch.number, batch.clock_ms
        previous_ms = self._clock_ms
        self._clock_ms = max(previous_ms, clock_ms)  # the clock never goes back
        if batch.limits_grace:
            self.grace = self.grace.limited()
        keeps_history = not batch.skips_history
        context = EntryContext(
            index, index, self._clock_ms, self.grace, trace, keeps_history, batch.wall_us
        )
        if batch.revisions_by_clock:
            has_writes = bool(self.origins)
            self.history.enable_revisions(context, batch.revisions_by_clock, has_writes=has_writes)
        if batch.unique_etags:
            context.mod_index = unused_mod_index(index, self._kv.revision)
        if not self.history.time_us and batch.wall_us:
            self.history.date_current_revision(context)
        if self._clock_ms // EXPIRY_INTERVAL_MS != previous_ms // EXPIRY_INTERVAL_MS:
            self._expire_due(context)
            self._idempotency_keys.expire(context)
        elif self.has_more_to_expire:
            self._expire_due(context)
        replayed = not self._record_batch(origin, number, index)
        results: list[ResultFields | SessionResult] = []
        if not replayed:
            results = self._execute_commands(batch, context)
        self.history.add(context, len(entry.payload), keep_history=keeps_history)
        trace.append(b"r" if replayed else b"a")
        return BatchOutcome(origin, number, results, replayed)

    def _execute_commands(
        self, batch: Batch, context: EntryContext
    ) -> list[ResultFields | SessionResult]:
        """Execute the commands, and note those that make no revision if their authors differ."""
        kv, writes = self._kv, batch.writes
        before = context.commands_after = kv.revision
        context.authors = batch.authors
        results = self._execute_writes(writes, context)
        if not batch.others and kv.revision - before == len(writes):
            return results
        idle: list[int] = []
        if has_several_authors(batch.authors):
            idle = context.idle_commands = _idle_writes(results, before)
        for position, command in enumerate(batch.others, len(writes)):
            before = kv.revision
            results.append(self._execute(command, position, context))
            if kv.revision == before:
                idle.append(position)
        return results

    @property
    def revision(self) -> int:
        """The revision after the staged entries."""
        return self._kv.revision

    @property
    def ttl_queue(self) -> TtlQueueHead:
        """The state of the TTL queue after the staged entries."""
        return self._kv.ttl_queue

    @property
    def revocations(self) -> Revocations:
        """The unfinished revocations after the staged entries."""
        return self._kv.revocations

    @property
    def purged_bytes(self) -> int:
        """The size of the revoked records that the staged entries have moved to the history."""
        return self._kv.purged_bytes

    @property
    def idempotency_summary(self) -> IdempotencySummary:
        """The summary of the idempotency keys after the staged entries."""
        return self._known_keys if self._staged_keys is None else self._staged_keys.summary()

    @property
    def _idempotency_keys(self) -> StagedIdempotencyKeys:
        if self._staged_keys is None:
            iterate = self._store.iterate
            self._staged_keys = StagedIdempotencyKeys(self._known_keys, self._kv, iterate)
        return self._staged_keys

    @property
    def _expiring_keys(self) -> ExpiringKeys:
        return ExpiringKeys(self._kv, self.history, self.sessions)

    @cached_property
    def _transactions(self) -> TransactionExecutor:
        return TransactionExecutor(self._kv, self.history, self.sessions)

    def _expire_due(self, context: EntryContext) -> None:
        clock_ms = context.clock_ms
        if self._kv.revision:
            due_ms = clock_ms - clock_ms % EXPIRY_INTERVAL_MS
            self.has_more_to_expire = self._expiring_keys.expire(due_ms, context)
        else:  # without revisions, behave like the first release
            for full_id in self.sessions.due(clock_ms, context.grace):
                self.sessions.remove(full_id, context)

    def _execute_writes(
        self, writes: Sequence[WriteFields], context: EntryContext
    ) -> list[ResultFields | SessionResult]:
        if len(writes) >= MIN_BULK_WRITES and not any(dedup for _, _, _, dedup in writes):
            return [*self._kv.write_many(writes, context)]
        results: list[ResultFields | SessionResult] = []
        kv = self._kv
        for write in writes:
            _, _, _, dedup = write
            if dedup is None:
                results.append(kv.write(write, context))
            elif isinstance(dedup, SessionSequence):
                results.append(self.sessions.write(write, dedup, kv.write, context))
            elif isinstance(dedup, IdempotencyKey):
                results.append(self._idempotency_keys.write(write, dedup, kv.write, context))
            else:
                renewed = kv.renew(write, dedup, context)
                result = renewed or self._expiring_keys.write(write_from_fields(write), context)
                results.append(result)
        return results

    def _execute(
        self, command: Command, position: int, context: EntryContext
    ) -> ResultFields | SessionResult:
        """Execute a command of any type. ``position`` is its index in the batch."""
        if isinstance(command, Transaction):
            return self._execute_once(command, self._transactions.write, context)
        if isinstance(command, Write):
            if command.lifetime is None:
                return self._execute_writes([command[:4]], context)[0]
            return self._execute_once(command, self._expiring_keys.write, context)
        if isinstance(command, (KeepAlive, CloseSession)):
            return self._use_session(command, context)
        if isinstance(command, OpenSession):
            return self._with_revision(self.sessions.open(command, position, context))
        return self._execute_admin(command, context)

    def _execute_admin(
        self, command: Compact | BumpRevision | SetAccess, context: EntryContext
    ) -> ResultFields:
        if not isinstance(command, SetAccess):
            return self.history.execute(command, context)
        result = set_access(command, self._kv, context)
        self.access_version = result[RESULT_VERSION]
        return result

    def _use_session(
        self, command: KeepAlive | CloseSession, context: EntryContext
    ) -> SessionResult:
        # Without revisions the token is required, as in the first release.
        if command.token == ANY_TOKEN and self._kv.revision:
            command = self.sessions.with_token(command)
        if isinstance(command, CloseSession):
            return self._with_revision(self._expiring_keys.close(command, context))
        return self.sessions.keep_alive(command, context)

    def _with_revision(self, result: SessionResult) -> SessionResult:
        is_done = result.status is Status.DONE
        return result._replace(revision=self._kv.revision) if is_done else result

    def _execute_once[Deduplicated: (Write, Transaction)](
        self, command: Deduplicated, execute: Execute[Deduplicated], context: EntryContext
    ) -> ResultFields:
        dedup = command.dedup
        if dedup is None:
            return execute(command, context)
        if isinstance(dedup, SessionSequence):
            return self.sessions.write(command, dedup, execute, context)
        return self._idempotency_keys.write(command, dedup, execute, context)

    def _record_batch(self, origin: int, number: int, index: int) -> bool:
        """Return whether the batch has not been applied before, and record it as applied."""
        if not origin:
            return True
        origins = self.origins
        seen = origins.get(origin)
        if seen is not None and number <= seen.number:
            return False
        if origins is self._known_origins:
            origins = self.origins = origins.copy()
        origins.pop(origin, None)
        origins[origin] = Origin(number, index)
        if len(origins) > MAX_ORIGINS:
            oldest = next(iter(origins))
            del origins[oldest]
            self.changes[_origin_key(oldest)] = None
        return True

    def _advance_digest(self, entry: AppliedEntry, content: bytes, trace: Sequence[bytes]) -> None:
        """Extend the digest's hash chain. ``content`` is the entry's payload or its hash."""
        head = b"%d %d %d %d " % (entry.index, entry.term, entry.kind, len(entry.payload))
        link = b"".join([self.digest, head, content, *trace])
        self.digest = _hash_link(link, has_protocol_5=self.grace.has_protocol_5)
        self.digests.append((entry.index, self.digest))
        self.applied_index, self.applied_term = entry.index, entry.term


def _batch_of(entry: AppliedEntry) -> Batch:
    try:
        return decode_batch(entry.payload)
    except MalformedPayloadError as error:
        raise MalformedPayloadError(f"entry {entry.index}: {error}") from None


def _idle_writes(results: Sequence[ResultFields | SessionResult], revision: int) -> list[int]:
    """Return the positions of the writes that made no revision. They began after ``revision``."""
    idle: list[int] = []
    for position, result in enumerate(results):
        # The result of a duplicate has the revision of its first copy.
        if not isinstance(result, SessionResult) and result[RESULT_REVISION] > revision:
            revision = result[RESULT_REVISION]
        else:
            idle.append(position)
    return idle


def origin_records(origins: dict[int, Origin], stored_index: int) -> dict[bytes, bytes]:
    """Return the records of the origins that have had a batch applied after ``stored_index``."""
    return {
        _origin_key(origin): records.encode_origin(seen)
        for origin, seen in origins.items()
        if seen.entry_index > stored_index
    }


def _origin_key(origin: int) -> bytes:
    return records.ORIGIN_PREFIX + origin.to_bytes(8, "big")


# The flag halves the digest's CPU time at this size. At 20 KB it takes 3 µs instead of 20, or
# instead of 46 on a processor without SHA instructions.
MIN_FAST_DIGEST_BYTES = 2048
# xxhash releases the GIL for larger inputs, although it hashes a mebibyte in 40 µs.
FAST_HASH_CHUNK_BYTES = 64 << 10

# hashlib releases the GIL for larger inputs. Reacquiring it from a busy thread takes longer than
# hashing hundreds of chunks of this size.
HASH_CHUNK_BYTES = 2047
# An entry of this size is rare enough to release the GIL, as the system calls that carried it did.
MIN_UNCHUNKED_BYTES = 64 << 10


def fast_hash(payload: bytes) -> bytes:
    """Return the XXH3-128 hash of a payload, without releasing the GIL."""
    state, view = xxh3_128(), memoryview(payload)
    for start in range(0, len(view), FAST_HASH_CHUNK_BYTES):
        state.update(view[start : start + FAST_HASH_CHUNK_BYTES])
    return state.digest()


def _hash_link(link: bytes, *, has_protocol_5: bool) -> bytes:
    """Return the next digest. ``link`` has the previous one, an entry and its effects."""
    chain = sha256() if has_protocol_5 else blake2b(digest_size=DIGEST_BYTES)
    if HASH_CHUNK_BYTES < len(link) < MIN_UNCHUNKED_BYTES:
        for start in range(0, len(link), HASH_CHUNK_BYTES):
            chain.update(link[start : start + HASH_CHUNK_BYTES])
    else:
        chain.update(link)
    return chain.digest()[:DIGEST_BYTES]
