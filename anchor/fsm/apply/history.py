"""Records each entry's changes in the MVCC history, and compacts the history.

A :class:`~anchor.fsm.commands.Compact` command makes old revisions unreadable immediately. Their
records are then removed (trimmed) a bounded number at a time, so that no command takes long.

The compaction revision decides the results of transactions and is part of the digest. From protocol
5 on it therefore follows from the log alone, never from the history records, which a backup omits:
the proposer turns its retention limits into a revision (:meth:`Retention.compactions`).
"""

from __future__ import annotations

from bisect import bisect_right
from itertools import islice
from operator import itemgetter
from typing import TYPE_CHECKING, Final

from anchor.fsm import bodies
from anchor.fsm.attribution import has_several_authors
from anchor.fsm.commands import SESSION_ID_BYTES, Compact, Status
from anchor.fsm.encoding.records import (
    APPLIED_KEY,
    ATTACHED_PREFIX,
    FORMAT_WITH_TTL,
    HISTORY_PREFIX,
    KEY_PREFIX,
    PURGED_PREFIX,
    REVOCATION_PREFIX,
    SESSION_PREFIX,
    TOMBSTONE_PREFIX,
    UNSAVED_ACCESS_PREFIX,
    Stub,
    decode_applied,
    encode_applied,
)
from anchor.fsm.mvcc import skip_index
from anchor.fsm.mvcc.clock_runs import next_time
from anchor.fsm.mvcc.records import (
    CHANGE_REVISION,
    decode_changes,
    decode_history_header,
    encode_changes,
    encode_no_changes,
    encode_revocation,
    encode_trailer,
    has_deletions,
    head_of,
    history_key,
    last_revision_of,
    referenced_bodies,
    revoked_session,
    tombstone_key,
    whole_bytes,
)
from anchor.fsm.mvcc.revision_bump import unused_revision
from anchor.fsm.mvcc.revocations import Revocation

if TYPE_CHECKING:
    from collections.abc import Iterator

    from anchor.fsm.apply.context import EntryContext
    from anchor.fsm.apply.kv import StagedKv
    from anchor.fsm.commands import BumpRevision, ResultFields
    from anchor.fsm.encoding.records import AppliedState
    from anchor.fsm.mvcc.records import Change
    from anchor.fsm.mvcc.revocations import ReadableStore
    from anchor.fsm.store import Items

# The most history records, and bytes, that one Compact command removes.
MAX_TRIMMED_RECORDS, MAX_TRIMMED_BYTES = 1000, 4 << 20

# Removing even a small record takes about 20 µs, so each counts as this much further work.
TRIM_WORK_BYTES = 2 << 10

# Since protocol 5, the changes of one author's large entry, such as an import, are split into
# records of about this many. The log of a key reads a whole record for each of its changes.
RECORD_CHANGES = 250

_LAST_REVISION: Final = 0  # in the result of ``_oldest_record``

# Entries are large if one of them deletes this many keys, or if they process this many bytes.
LARGE_DELETION_KEYS, LARGE_WORK_BYTES = 2000, 8 << 20

# The end of a large session may exceed the history's size limit alone. It is kept at least this
# long regardless, because watchers can read it only from the history. A limit without
# ``kept_revisions`` comes from a member that lacks disk space, and does not wait.
MIN_REVOCATION_KEPT_MS = 60_000

# Since protocol 5, the size of the history includes its keys and tombstones, which would otherwise
# count against the quota. RocksDB adds a sequence number to each key.
_KEY_BYTES = 8
_RECORD_KEY_BYTES = len(history_key(0)) + _KEY_BYTES

_HISTORY_PREFIXES = HISTORY_PREFIX, TOMBSTONE_PREFIX, PURGED_PREFIX, REVOCATION_PREFIX


class StagedHistory:
    """The changes to the history that a few entries make, before they are written to the store."""

    def __init__(self, applied: AppliedState, kv: StagedKv) -> None:
        self._kv = kv
        # These continue the stored state, and become the next ``AppliedState``.
        self.compacted = applied.compacted  # the oldest revision that can be read
        self.trimmed = applied.trimmed  # the last revision whose record was deleted
        self.written_bytes = applied.written_bytes  # of all records ever written
        self.time_us = applied.time_us  # the current revision's Unix time, or 0 before protocol 5
        self.time_clock_ms = applied.time_clock_ms  # the state machine's clock at that time
        self.run_after = applied.run_after  # the wall clock has not jumped after this revision
        self.expiring_since = applied.expiring_since  # later revisions changed only expiring keys
        # The others describe only these entries.
        self.first_revision = 0  # the first revision, if these entries enabled revisions
        self.was_bumped = False
        self.revoked_at = 0  # the last revision at which these entries ended a large session
        self.work_bytes = 0  # the cost of the records that were replaced, deleted or compacted
        self.released_revision = 0  # the last change that has lost the body of its previous record
        # The changes of each entry that made any, with the approximate size of their records.
        self.recent: list[tuple[list[Change], int]] = []
        # The large sessions that they ended, each with the changes since the one before.
        self.revoked: list[tuple[bytes, list[tuple[list[Change], int]]]] = []
        self._deferred: tuple[EntryContext, int, bool] | None = None  # the arguments of ``add``
        self._has_large_deletion = False

    @property
    def is_large(self) -> bool:
        """Whether these entries are too much work for one event loop iteration."""
        return self._has_large_deletion or self.work_bytes > LARGE_WORK_BYTES

    def enable_revisions(self, context: EntryContext, by_clock: int, *, has_writes: bool) -> None:
        """Enable revisions, unless they are already enabled.

        A new store starts at revision 1. In an existing store, log indexes serve as the revisions
        of old keys, so the first real revision must be higher than the current index.
        """
        kv = self._kv
        if not kv.revision:
            is_new = not has_writes and next(kv.iterate(KEY_PREFIX), None) is None
            self.first_revision = 1 if is_new else unused_revision(context.index, by_clock)
            self.trimmed = self.first_revision - 1
            self._restart_at(self.first_revision, context)

    def date_current_revision(self, context: EntryContext) -> None:
        """Note that the current revision, which has no time, was current at this entry's time."""
        if self._kv.revision:
            self.time_us, self.time_clock_ms = context.wall_us, context.clock_ms
            self.run_after = self._kv.revision

    def _stamp(self, first: int, last: int, context: EntryContext) -> bytes:
        """Advance the time for a record of these revisions, and return its trailer."""
        previous_us, clock_ms = self.time_us, context.clock_ms
        if not previous_us:
            return b""
        time_us, has_jumped = next_time(previous_us, context.wall_us, clock_ms - self.time_clock_ms)
        self.time_us, self.time_clock_ms = time_us, clock_ms
        if has_jumped:
            self.run_after = first - 1
        by_commands = max(0, last - context.commands_after)
        times = time_us, previous_us, self.run_after
        return encode_trailer(times, by_commands, context.authors, context.idle_commands)

    def _restart_at(self, revision: int, context: EntryContext) -> None:
        """Compact all history and continue at ``revision``, which gets an empty record."""
        self._kv.revision = self.compacted = self.expiring_since = revision
        self.time_us = self.time_clock_ms = self.run_after = 0
        record = encode_no_changes(context.clock_ms, self.written_bytes, revision)
        self.written_bytes += len(record)
        self._kv.changes[history_key(revision)] = record

    def add(self, context: EntryContext, payload_bytes: int, *, keep_history: bool = True) -> None:
        """Record the entry's changes. If ``keep_history`` is false, compact everything instead.

        ``payload_bytes`` bounds the size of the new values. A large deletion is deferred to
        ``complete``.
        """
        kv = self._kv
        if kv.has_deleted and len(kv.events) >= LARGE_DELETION_KEYS:
            self._deferred, self._has_large_deletion = (context, payload_bytes, keep_history), True
        else:
            self._add(context, payload_bytes, keep_history=keep_history)

    def complete(self) -> None:
        """Do what ``add`` has deferred. Call it before the next entry, and after the last one."""
        if self._deferred is not None:
            (context, payload_bytes, keep_history), self._deferred = self._deferred, None
            self._add(context, payload_bytes, keep_history=keep_history)

    def _add(self, context: EntryContext, payload_bytes: int, *, keep_history: bool) -> None:
        kv = self._kv
        events = kv.events
        if not events:
            return
        kv.events = []
        if not keep_history:
            self._stamp(events[0][CHANGE_REVISION], kv.revision, context)
            self._release_bodies(events, keep_stubs=False)
            self.released_revision = kv.revision
            replaced_bytes = sum([len(before or b"") for _, _, _, before in events])
            self.recent.append((events, payload_bytes + replaced_bytes))
            self.work_bytes += replaced_bytes
            self.compacted = self.expiring_since = kv.revision
            return
        if (
            len(events) > RECORD_CHANGES
            and self.time_us
            and not has_several_authors(context.authors)
        ):
            size_bytes = sum([self._add_record(part, context) for part in _split(events)])
        else:
            size_bytes = self._add_record(events, context)
        self.work_bytes += size_bytes
        self.recent.append((events, payload_bytes + size_bytes))
        if kv.has_deleted:
            kv.has_deleted = False
            tombstones = [tombstone_key(key, at) for at, key, after, _ in events if after is None]
            kv.changes.update(dict.fromkeys(tombstones, b""))
            if self.time_us:
                self.written_bytes += sum(map(len, tombstones)) + _KEY_BYTES * len(tombstones)

    def _add_record(self, events: list[Change], context: EntryContext) -> int:
        """Stage the history record of some whole revisions, and return its size."""
        first, last = events[0][CHANGE_REVISION], events[-1][CHANGE_REVISION]
        for _, _, new, old in events:  # Every write runs this, so it does not call ``expires``.
            if (new and new[0] < FORMAT_WITH_TTL) or (old and old[0] < FORMAT_WITH_TTL):
                if first - self.expiring_since > skip_index.MIN_SPAN_REVISIONS:
                    self._close_span(first - 1)
                self.expiring_since = last
                break
        trailer = self._stamp(first, last, context)
        has_stubs = self._release_bodies(events, keep_stubs=True)
        record = encode_changes(
            context.clock_ms, self.written_bytes, events, trailer, has_stubs=has_stubs
        )
        size_bytes = whole_bytes(record) if has_stubs else len(record)
        self.written_bytes += size_bytes + (_RECORD_KEY_BYTES if trailer else 0)
        self._kv.changes[history_key(last)] = record
        return size_bytes

    def _close_span(self, until: int) -> None:
        changes = self._kv.changes
        changes[skip_index.span_key(until)] = skip_index.encode_span(self.expiring_since, until)
        changes[skip_index.OPEN_SPAN_KEY] = None

    def _release_bodies(self, events: list[Change], *, keep_stubs: bool) -> bool:
        """Delete the bodies of replaced records, unless a stub is kept. Return whether one is."""
        has_stubs, min_bytes = False, bodies.MIN_SEPARATED_BYTES
        for _, stored_key, _, previous in events:
            if previous is not None and len(previous) >= min_bytes:
                if keep_stubs and type(previous) is Stub:
                    has_stubs = True
                else:
                    self._kv.changes.update(dict.fromkeys(bodies.body_keys(stored_key, previous)))
        return has_stubs

    def add_revocation(self, session: bytes, size_bytes: int, context: EntryContext) -> None:
        """Delete a large session's keys, whose records have ``size_bytes``, at one revision."""
        kv = self._kv
        self._add(context, 0, keep_history=context.keeps_history)
        self.revoked.append((session, self.recent))
        self.recent = []  # The cache of recent changes restarts after this revision.
        revision = self.revoked_at = kv.revision = kv.revision + 1
        kv.revoke(session, Revocation(revision, is_compacted=not context.keeps_history))
        context.trace.append(b"v%b %d %d " % (session, revision, size_bytes))
        trailer = self._stamp(revision, revision, context)
        if context.keeps_history:
            record = encode_revocation(
                context.clock_ms, self.written_bytes, revision, session, trailer
            )
            kv.changes[history_key(revision)] = record
            self.written_bytes += len(record) + size_bytes
        else:
            self.compacted = revision

    def execute(self, command: Compact | BumpRevision, context: EntryContext) -> ResultFields:
        """Execute a Compact or BumpRevision command."""
        kv = self._kv
        if isinstance(command, Compact):
            self._compact(command, context)
        elif kv.revision:
            self.was_bumped = True
            self._restart_at(unused_revision(kv.revision, command.by_clock), context)
        context.trace.append(b"c%d %d " % (kv.revision, self.compacted))
        flags, create_index, version, counts = Status.DONE << 1, 0, 0, b""
        return flags, create_index, context.index, version, kv.revision, counts

    def _compact(self, command: Compact, context: EntryContext) -> None:
        """Advance the compaction revision and remove a bounded number of compacted records."""
        kv = self._kv
        self.compacted = max(self.compacted, min(command.revision, kv.revision))
        items = kv.iterate(HISTORY_PREFIX, history_key(self.trimmed + 1))
        now = kv.revision, context.clock_ms, self.written_bytes
        for last, key, record in _removable(items, self.compacted, command, now):
            if last > self.compacted and context.grace.has_protocol_5:
                break
            self.work_bytes += whole_bytes(record) + TRIM_WORK_BYTES
            self._remove(key, record)
            self.trimmed = last
            self.compacted = max(self.compacted, last)
        self._trim_spans()

    def _trim_spans(self) -> None:
        """Remove the spans of trimmed records, even if an earlier release has trimmed those."""
        for key, _ in islice(self._kv.iterate(skip_index.SPAN_PREFIX), MAX_TRIMMED_RECORDS):
            if key > skip_index.span_key(self.trimmed):
                break
            self._kv.changes[key] = None

    def _remove(self, key: bytes, record: bytes) -> None:
        changes = self._kv.changes
        changes[key] = None
        if names := referenced_bodies(record):
            changes.update(dict.fromkeys(names))
            self.released_revision = max(self.released_revision, last_revision_of(key))
        if session := revoked_session(record):
            self._kv.schedule_purge(session, Revocation(last_revision_of(key), is_compacted=True))
        if not has_deletions(record):  # Decoding 4 MiB of small changes takes 100 ms.
            return
        for revision, stored_key, is_deletion, _ in decode_changes(record, with_previous=False):
            if is_deletion:
                changes[tombstone_key(stored_key, revision)] = None


def _split(events: list[Change]) -> Iterator[list[Change]]:
    """Yield the changes in parts of ``RECORD_CHANGES``, each extended to the end of a revision."""
    start = 0
    while start < len(events):
        last = events[min(start + RECORD_CHANGES, len(events)) - 1][CHANGE_REVISION]
        end = bisect_right(events, last, start, key=itemgetter(CHANGE_REVISION))
        yield events[start:end]
        start = end


def _removable(
    items: Items, compacted: int, limits: Compact, now: tuple[int, int, int]
) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield the history records that one command may remove, each after its last revision."""
    removed_bytes = 0
    for key, record in islice(items, MAX_TRIMMED_RECORDS):
        last = last_revision_of(key)
        # The changes at the compaction revision stay, for watches that start there.
        if last >= compacted and not _exceeds_retention(limits, last, record, now):
            return
        yield last, key, record
        removed_bytes += whole_bytes(record)
        if removed_bytes > MAX_TRIMMED_BYTES:
            return


class Retention:
    """Compares a store's history with retention limits. Each call takes the current state.

    Nodes ask several times a second, and the oldest record may have megabytes, so its head is kept.
    """

    def __init__(self, store: ReadableStore) -> None:
        self._store = store
        self._oldest: tuple[int, bytes] | None = None

    def _records(self, applied: AppliedState) -> Items:
        return self._store.iterate(HISTORY_PREFIX, history_key(applied.trimmed + 1))

    def _oldest_record(self, applied: AppliedState) -> tuple[int, bytes] | None:
        """Return the last revision and the head of the oldest record, if there is one."""
        if self._oldest is None or self._oldest[_LAST_REVISION] <= applied.trimmed:
            heads = ((last_revision_of(key), head_of(each)) for key, each in self._records(applied))
            self._oldest = next(heads, None)
        return self._oldest

    def compactions(self, applied: AppliedState, limits: Compact) -> Iterator[Compact]:
        """Yield consecutive commands: ``limits``, with the revision that each can reach."""
        now = applied.revision, applied.clock_ms, applied.written_bytes
        while removable := [
            last
            for last, _, _ in _removable(self._records(applied), applied.compacted, limits, now)
        ]:
            yield limits._replace(revision=max(limits.revision, removable[-1]))
            applied = applied._replace(trimmed=removable[-1])

    def would_compact(self, applied: AppliedState, limits: Compact) -> bool:
        """Return whether the command would compact or remove anything."""
        if applied.compacted < min(limits.revision, applied.revision):
            return True
        if (oldest := self._oldest_record(applied)) is None:
            return False
        last, head = oldest
        now = applied.revision, applied.clock_ms, applied.written_bytes
        return last < applied.compacted or _exceeds_retention(limits, last, head, now)

    def history_bytes(self, applied: AppliedState) -> int:
        """Return the uncompressed size of the history records."""
        if (oldest := self._oldest_record(applied)) is None:
            return 0
        _, head = oldest
        return applied.written_bytes - decode_history_header(head).bytes_before


def trimmed_key_range(applied: AppliedState) -> tuple[bytes, bytes]:
    """Return the key range of trimmed records, which use space until RocksDB compacts it."""
    return PURGED_PREFIX, history_key(applied.trimmed + 1)


def _exceeds_retention(
    limits: Compact, last: int, record: bytes, now: tuple[int, int, int]
) -> bool:
    """Return whether the record that ends at revision ``last`` exceeds the retention limits.

    ``now`` is the current revision, clock and ``written_bytes``.
    """
    revision, now_ms, written_bytes = now
    if last == revision:  # keep it, so that a client can watch from the current revision
        return False
    header = decode_history_header(record)
    is_recent = now_ms < header.clock_ms + MIN_REVOCATION_KEPT_MS
    if limits.kept_revisions and is_recent and revoked_session(record):
        return False
    if 0 < limits.kept_bytes < written_bytes - header.bytes_before:
        return True
    is_old = limits.kept_ms > 0 and header.clock_ms + limits.kept_ms <= now_ms
    return is_old and last + limits.kept_revisions <= revision


def records_without_history(store: ReadableStore) -> Iterator[tuple[bytes, bytes]]:
    """Yield the records for a backup: the state as if all history were compacted.

    Access records that apply only to the current members, or are recreated when missing, are
    omitted. ``store`` must hide revoked keys.
    """
    sessions = {key[len(SESSION_PREFIX) :] for key, _ in store.iterate(SESSION_PREFIX)}
    start: bytes | None = b""
    while start is not None:
        begin, start = start, None
        for key, record in store.iterate(b"", begin):
            if key[:1] in _HISTORY_PREFIXES:
                start = bytes((key[0] + 1,))
                break
            if key[:1] == ATTACHED_PREFIX and key[1 : 1 + SESSION_ID_BYTES] not in sessions:
                start = key[: 1 + SESSION_ID_BYTES] + b"\xff"  # the index of a revoked session
                break
            if not key.startswith(UNSAVED_ACCESS_PREFIX):
                yield key, _fully_compacted(record) if key == APPLIED_KEY else record


def _fully_compacted(record: bytes) -> bytes:
    applied = decode_applied(record)
    revision = applied.revision
    return encode_applied(applied._replace(compacted=revision, trimmed=revision, written_bytes=0))
